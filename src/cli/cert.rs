//! `pgfo cert`: creates the cluster's certificate authority and the members' certificates, and shows certificates. It must
//! never print or log a private key, and it overwrites a file only with `--force`.

use super::pipe;
use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use pgfo_peer::Fingerprint;
use pgfo_peer::tls::{NAME_SUFFIX, certificate_name};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData, SanType, SubjectPublicKeyInfo, date_time_ymd,
};
use rustls::pki_types::DnsName;
use serde::Serialize;
use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

/// How far a certificate's validity is backdated, to allow for clock differences between hosts.
const BACKDATED: Duration = Duration::from_secs(24 * 3600);

const DAY: Duration = Duration::from_secs(24 * 3600);

/// The longest validity in days. X.509 tools disagree about dates beyond that.
const DAYS_MAX: u32 = 36_500;

/// Creates and shows the certificates with which members authenticate each other.
#[derive(Debug, Args)]
pub struct CertArgs {
    /// The subcommand to run.
    #[command(subcommand)]
    pub command: CertCommand,
    /// Prints JSON.
    #[arg(long, global = true)]
    pub json: bool,
}

/// The subcommands of `pgfo cert`.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Creates the cluster's certificate authority. Copy ca.crt to every member, and keep ca.key in a safe place.
    Ca(CaArgs),
    /// Creates the certificate and private key of one member.
    Member(MemberArgs),
    /// Shows the subject, names and validity period of a certificate.
    Show(ShowArgs),
}

/// Arguments of `pgfo cert ca`.
#[derive(Debug, Args)]
pub struct CaArgs {
    /// Name of the cluster, as in its configuration.
    #[arg(long, default_value = "main")]
    pub cluster: String,
    /// Output directory. It is created if it does not exist.
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub out: PathBuf,
    /// Validity in days. Member certificates expire with the authority at the latest.
    #[arg(long, default_value_t = 3650, value_parser = clap::value_parser!(u32).range(1..=i64::from(DAYS_MAX)))]
    pub days: u32,
    /// Overwrites an existing authority. Every member then needs a new certificate.
    #[arg(long)]
    pub force: bool,
}

/// Arguments of `pgfo cert member`.
#[derive(Debug, Args)]
pub struct MemberArgs {
    /// Name of the member, as in the configuration.
    pub name: String,
    /// Directory that contains ca.crt and ca.key.
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub ca: PathBuf,
    /// Output directory. It is created if it does not exist.
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub out: PathBuf,
    /// Additional host name or IP address to include in the certificate, for other tools. pgfo itself needs none.
    #[arg(long = "address", value_name = "HOST")]
    pub addresses: Vec<String>,
    /// Validity in days. The certificate never expires later than the authority.
    #[arg(long, default_value_t = 1825, value_parser = clap::value_parser!(u32).range(1..=i64::from(DAYS_MAX)))]
    pub days: u32,
    /// Overwrites existing files.
    #[arg(long)]
    pub force: bool,
}

/// Arguments of `pgfo cert show`.
#[derive(Debug, Args)]
pub struct ShowArgs {
    /// Certificate file in PEM format.
    pub file: PathBuf,
}

/// The files that were created, and the operator's next steps.
#[derive(Debug, Serialize)]
pub struct Made {
    pub certificate: PathBuf,
    /// The private key file, with mode 0600.
    pub key: PathBuf,
    /// The expiry time in RFC 3339 format.
    pub expires: String,
    /// Instructions for the operator on which files to copy where.
    pub next: Vec<String>,
}

/// The contents of a certificate.
#[derive(Debug, Serialize)]
pub struct Shown {
    pub subject: String,
    pub issuer: String,
    /// DNS names and IP addresses.
    pub names: Vec<String>,
    /// The fingerprint of the public key, as `pgfo member list` shows it.
    pub key: Fingerprint,
    /// Whether the certificate may sign other certificates.
    pub authority: bool,
    /// Valid from, RFC 3339.
    pub not_before: String,
    /// Valid until, RFC 3339.
    pub not_after: String,
    /// Whole days until expiry; negative after expiry.
    pub days_left: i64,
}

/// Runs `pgfo cert`.
pub fn run(args: &CertArgs) -> anyhow::Result<()> {
    let text = match &args.command {
        CertCommand::Ca(ca_args) => made_text(&ca(ca_args)?, args.json)?,
        CertCommand::Member(member_args) => made_text(&member(member_args)?, args.json)?,
        CertCommand::Show(show_args) => shown_text(&show(&show_args.file)?, args.json)?,
    };
    writeln!(pipe::stdout(), "{text}").context("cannot write to standard output")
}

/// Creates the certificate authority.
pub fn ca(args: &CaArgs) -> anyhow::Result<Made> {
    certificate_name("member", &args.cluster)?;
    let (certificate, key) = (args.out.join("ca.crt"), args.out.join("ca.key"));
    prepare(&args.out, &[&certificate, &key], args.force)?;
    // A random number distinguishes this authority from an earlier one of the same cluster. Verifiers look up issuers by name,
    // and would otherwise report a bad signature instead of an unknown authority.
    let mut params = authority_parameters(&args.cluster, rand::random());
    let not_after = validity(&mut params, SystemTime::now(), args.days, None);
    let pair = KeyPair::generate().context("could not generate a key")?;
    let signed = params.self_signed(&pair).context("could not sign the CA certificate")?;
    write(&key, &pair.serialize_pem(), 0o600, args.force)?;
    write(&certificate, &signed.pem(), 0o644, args.force)?;
    let next = vec![
        format!("for each member, run: pgfo cert member NAME --ca {}", args.out.display()),
        format!("copy {} to every member", certificate.display()),
        format!(
            "do not store {} on the members: anyone who has this key can create member certificates",
            key.display()
        ),
    ];
    Ok(Made { certificate, key, expires: rfc3339(not_after), next })
}

/// Creates the certificate and private key of one member.
///
/// # Errors
/// Returns an error if the authority is missing or expired, a name is invalid, or a file already exists.
pub fn member(args: &MemberArgs) -> anyhow::Result<Made> {
    let signed = signed(&args.name, &args.ca, &args.addresses, args.days)?;
    let certificate = args.out.join(format!("{}.crt", args.name));
    let key = args.out.join(format!("{}.key", args.name));
    prepare(&args.out, &[&certificate, &key], args.force)?;
    write(&key, &signed.key, 0o600, args.force)?;
    write(&certificate, &signed.certificate, 0o644, args.force)?;
    let next = vec![format!(
        "copy {}, {} and {} to the host of \"{}\"; the user that runs pgfo must own the files, and the key must have mode 0600",
        args.ca.join("ca.crt").display(),
        certificate.display(),
        key.display(),
        args.name
    )];
    Ok(Made { certificate, key, expires: rfc3339(signed.expires), next })
}

/// Returns the name of the cluster that a CA certificate belongs to.
pub(super) fn cluster_of(ca_crt: &Path) -> anyhow::Result<String> {
    with_certificate(ca_crt, &read(ca_crt)?, |parsed| {
        let cluster = parsed.subject().iter_organization().next().and_then(|o| o.as_str().ok());
        Ok(cluster.with_context(|| format!("{} was not created by pgfo", ca_crt.display()))?.to_owned())
    })
}

/// A member's certificate and private key in PEM format.
pub(super) struct Signed {
    pub(super) certificate: String,
    pub(super) key: String,
    expires: SystemTime,
}

/// Creates a member certificate and signs it with the authority in the directory `ca`.
pub(super) fn signed(member: &str, ca: &Path, addresses: &[String], days: u32) -> anyhow::Result<Signed> {
    let pair = KeyPair::generate().context("could not generate a key")?;
    let (certificate, expires) = sign(member, ca, &pair, addresses, days)?;
    Ok(Signed { certificate, key: pair.serialize_pem(), expires })
}

/// Like [`signed`], for the public key in PEM format that the member's daemon has created. Returns the certificate.
pub(super) fn signed_for(member: &str, ca: &Path, public_key: &str, days: u32) -> anyhow::Result<String> {
    let key = SubjectPublicKeyInfo::from_pem(public_key).context("could not read the member's public key")?;
    Ok(sign(member, ca, &key, &[], days)?.0)
}

fn sign(
    member: &str,
    ca: &Path,
    key: &impl PublicKeyData,
    addresses: &[String],
    days: u32,
) -> anyhow::Result<(String, SystemTime)> {
    ensure!(member != "ca", "a member cannot be called \"ca\": its files would replace the authority's");
    let (ca_crt, ca_key) = (ca.join("ca.crt"), ca.join("ca.key"));
    let remedy = "create a certificate authority with \"pgfo cert ca\", or specify its directory with --ca";
    let ca_pem = read(&ca_crt).context(remedy)?;
    let key_pem = String::from_utf8(read(&ca_key).context(remedy)?)
        .map_err(|_| anyhow::anyhow!("{} contains no private key", ca_key.display()))?;
    let signer = KeyPair::from_pem(&key_pem)
        .map_err(|_| anyhow::anyhow!("{} contains no usable private key", ca_key.display()))?;
    let (cluster, ca_expires) = with_certificate(&ca_crt, &ca_pem, |parsed| {
        ensure!(parsed.is_ca(), "{} is not a CA certificate", ca_crt.display());
        ensure!(
            parsed.public_key().raw == signer.subject_public_key_info(),
            "{} and {} do not belong together",
            ca_crt.display(),
            ca_key.display()
        );
        let cluster = parsed.subject().iter_organization().next().and_then(|o| o.as_str().ok());
        let cluster = cluster.with_context(|| format!("{} was not created by pgfo", ca_crt.display()))?;
        Ok((cluster.to_owned(), time_of(parsed.validity().not_after.timestamp())))
    })?;
    let now = SystemTime::now();
    ensure!(
        ca_expires > now,
        "{} has expired: create a new one with \"pgfo cert ca --force\"",
        ca_crt.display()
    );
    let mut params = member_parameters(member, &cluster, addresses)?;
    let expires = validity(&mut params, now, days, Some(ca_expires));
    let issuer = Issuer::from_ca_cert_pem(&String::from_utf8_lossy(&ca_pem), signer)
        .with_context(|| format!("cannot use {}", ca_crt.display()))?;
    let signed = params.signed_by(key, &issuer).context("could not sign the member's certificate")?;
    Ok((signed.pem(), expires))
}

fn authority_parameters(cluster: &str, number: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name = subject(&format!("pgfo {cluster} CA {number:08x}"), cluster);
    params
}

fn member_parameters(member: &str, cluster: &str, addresses: &[String]) -> anyhow::Result<CertificateParams> {
    let dns_name = certificate_name(member, cluster)?;
    let mut params =
        CertificateParams::new(vec![dns_name]).context("could not use the member's name in a certificate")?;
    for address in addresses {
        params.subject_alt_names.push(alternative_name(address)?);
    }
    params.distinguished_name = subject(member, cluster);
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    Ok(params)
}

/// Returns the certificates of an authority and of a member, for keys that the caller has. Both are valid for `days`.
pub(super) fn for_keys(
    (cluster, authority): (&str, KeyPair),
    (member, key): (&str, &KeyPair),
    days: u32,
) -> anyhow::Result<(String, String)> {
    let number = authority.der_bytes().first_chunk().copied().map_or(0, u32::from_be_bytes);
    let (mut ca, mut own) = (authority_parameters(cluster, number), member_parameters(member, cluster, &[])?);
    let now = SystemTime::now();
    validity(&mut ca, now, days, None);
    validity(&mut own, now, days, None);
    let certificate = ca.self_signed(&authority).context("could not sign the CA certificate")?;
    let signed =
        own.signed_by(key, &Issuer::new(ca, authority)).context("could not sign the member's certificate")?;
    Ok((certificate.pem(), signed.pem()))
}

/// Reads the first certificate in `file`.
pub fn show(file: &Path) -> anyhow::Result<Shown> {
    with_certificate(file, &read(file)?, |parsed| {
        let names = parsed.subject_alternative_name().ok().flatten();
        let names = names.map(|ext| ext.value.general_names.iter().map(general_name).collect());
        let not_after = parsed.validity().not_after.timestamp();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
        let now = i64::try_from(now).context("the system clock is out of range")?;
        Ok(Shown {
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            names: names.unwrap_or_default(),
            key: Fingerprint::of(parsed.public_key().raw),
            authority: parsed.is_ca(),
            not_before: rfc3339(time_of(parsed.validity().not_before.timestamp())),
            not_after: rfc3339(time_of(not_after)),
            days_left: (not_after - now).div_euclid(24 * 3600),
        })
    })
}

fn made_text(made: &Made, json: bool) -> anyhow::Result<String> {
    if json {
        let mut document = serde_json::to_value(made)?;
        document["changed"] = true.into();
        return Ok(document.to_string());
    }
    let mut lines = vec![
        format!("created {} (valid until {})", made.certificate.display(), made.expires),
        format!("created {} (mode 0600)", made.key.display()),
    ];
    lines.extend(made.next.iter().map(|next| format!("next: {next}")));
    Ok(lines.join("\n"))
}

fn shown_text(shown: &Shown, json: bool) -> anyhow::Result<String> {
    if json {
        return Ok(serde_json::to_string(shown)?);
    }
    let state =
        if shown.days_left < 0 { "EXPIRED".to_owned() } else { format!("{} days left", shown.days_left) };
    Ok(format!(
        "subject    {}\nissuer     {}\nnames      {}\nkey        {}\nauthority  {}\nvalid      {} to {} ({state})",
        shown.subject,
        shown.issuer,
        if shown.names.is_empty() { "none".to_owned() } else { shown.names.join(", ") },
        shown.key,
        if shown.authority { "yes" } else { "no" },
        shown.not_before,
        shown.not_after,
    ))
}

fn subject(common_name: &str, cluster: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::OrganizationName, cluster);
    name.push(DnType::CommonName, common_name);
    name
}

/// Sets the validity period and returns its end. It starts a day ago and ends `days` from now, or at `latest` if that is
/// earlier.
fn validity(
    params: &mut CertificateParams,
    now: SystemTime,
    days: u32,
    latest: Option<SystemTime>,
) -> SystemTime {
    let end = now + DAY * days;
    let end = latest.map_or(end, |latest| latest.min(end));
    let since_epoch = |t: SystemTime| t.duration_since(UNIX_EPOCH).unwrap_or_default();
    params.not_before = date_time_ymd(1970, 1, 1) + since_epoch(now - BACKDATED);
    params.not_after = date_time_ymd(1970, 1, 1) + since_epoch(end);
    end
}

fn alternative_name(address: &str) -> anyhow::Result<SanType> {
    if let Ok(ip) = address.parse::<IpAddr>() {
        return Ok(SanType::IpAddress(ip));
    }
    let lower = address.to_ascii_lowercase();
    if lower == NAME_SUFFIX || lower.ends_with(&format!(".{NAME_SUFFIX}")) || lower.contains('*') {
        bail!(
            "--address {address}: a certificate identifies one member only, so wildcards and names under \
             {NAME_SUFFIX} are not allowed"
        );
    }
    DnsName::try_from(address).with_context(|| format!("--address {address} is not a valid host name"))?;
    let name = address.try_into().with_context(|| format!("--address {address} is not a valid host name"))?;
    Ok(SanType::DnsName(name))
}

fn general_name(name: &GeneralName<'_>) -> String {
    match name {
        GeneralName::DNSName(dns) => (*dns).to_owned(),
        GeneralName::IPAddress(bytes) => match (<[u8; 4]>::try_from(*bytes), <[u8; 16]>::try_from(*bytes)) {
            (Ok(v4), _) => IpAddr::from(v4).to_string(),
            (_, Ok(v6)) => IpAddr::from(v6).to_string(),
            _ => "an IP address of invalid length".to_owned(),
        },
        other => other.to_string(),
    }
}

fn with_certificate<T>(
    path: &Path,
    pem: &[u8],
    f: impl FnOnce(&X509Certificate<'_>) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let section = x509_parser::pem::Pem::iter_from_buffer(pem)
        .filter_map(Result::ok)
        .find(|section| section.label == "CERTIFICATE")
        .with_context(|| format!("{} contains no certificate", path.display()))?;
    f(&section.parse_x509().with_context(|| format!("{} contains an invalid certificate", path.display()))?)
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes =
        pgfo_system::limited::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(pgfo_system::text::decode(&bytes).map_or(bytes, String::into_bytes))
}

fn prepare(dir: &Path, files: &[&Path], force: bool) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("could not create directory {}", dir.display()))?;
    match files.iter().find(|file| file.symlink_metadata().is_ok()) {
        Some(file) if !force => {
            bail!("{} exists: move it away, or overwrite it with --force", file.display())
        }
        _ => Ok(()),
    }
}

/// Writes a file that has its final mode from the first byte on. An existing file is replaced atomically.
fn write(path: &Path, text: &str, mode: u32, force: bool) -> anyhow::Result<()> {
    let cannot = || format!("cannot write {}", path.display());
    let open = |path: &Path| OpenOptions::new().write(true).create_new(true).mode(mode).open(path);
    let fill = |mut file: File| file.write_all(text.as_bytes()).and_then(|()| file.sync_all());
    if !force {
        return open(path).and_then(fill).with_context(cannot);
    }
    let mut beside = path.as_os_str().to_owned();
    beside.push(format!(".new-{:08x}", rand::random::<u32>()));
    let beside = PathBuf::from(beside);
    open(&beside).and_then(fill).and_then(|()| fs::rename(&beside, path)).with_context(cannot)
}

fn time_of(unix_s: i64) -> SystemTime {
    let distance = Duration::from_secs(unix_s.unsigned_abs());
    if unix_s < 0 { UNIX_EPOCH - distance } else { UNIX_EPOCH + distance }
}

fn rfc3339(time: SystemTime) -> String {
    // The formatter supports only the years 1970 to 9999.
    let last = UNIX_EPOCH + Duration::from_secs(253_402_300_799);
    humantime::format_rfc3339_seconds(time.clamp(UNIX_EPOCH, last)).to_string()
}
