//! Creates, signs and reads the certificates of the authority and of the members. It never returns a private key in an error, and
//! overwrites a file only on request.

use anyhow::{Context, bail, ensure};
use pgfo_peer::Fingerprint;
use pgfo_peer::tls::{NAME_SUFFIX, certificate_name};
use pgfo_system::text::{PEM_REMEDY, decode_lossy};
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

/// The validity of a certificate that pgfo creates for a member by itself.
pub const CERTIFICATE_DAYS: u32 = 1825;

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

/// Creates `ca.crt` and `ca.key` in `out`, and returns their expiry time.
pub fn create_authority(cluster: &str, out: &Path, days: u32, force: bool) -> anyhow::Result<String> {
    certificate_name("member", cluster)?;
    let (certificate, key) = (out.join("ca.crt"), out.join("ca.key"));
    prepare(out, &[&certificate, &key], force)?;
    // A random number distinguishes this authority from an earlier one of the same cluster. Verifiers look up issuers by name,
    // and would otherwise report a bad signature instead of an unknown authority.
    let mut params = authority_parameters(cluster, rand::random());
    let not_after = validity(&mut params, SystemTime::now(), days, None);
    let pair = KeyPair::generate().context("could not generate a key")?;
    let signed = params.self_signed(&pair).context("could not sign the CA certificate")?;
    write(&key, &pair.serialize_pem(), 0o600, force)?;
    write(&certificate, &signed.pem(), 0o644, force)?;
    Ok(rfc3339(not_after))
}

/// Returns the name of the cluster that a CA certificate belongs to.
pub fn cluster_of(ca_crt: &Path) -> anyhow::Result<String> {
    with_certificate(ca_crt, &read(ca_crt)?, |parsed| {
        let cluster = parsed.subject().iter_organization().next().and_then(|o| o.as_str().ok());
        Ok(cluster.with_context(|| format!("{} was not created by pgfo", ca_crt.display()))?.to_owned())
    })
}

/// A member's certificate and private key in PEM format.
pub struct Signed {
    pub certificate: String,
    pub key: String,
    pub expires: SystemTime,
}

/// Creates a member certificate and signs it with the authority in the directory `ca`.
pub fn signed(member: &str, ca: &Path, addresses: &[String], days: u32) -> anyhow::Result<Signed> {
    let pair = KeyPair::generate().context("could not generate a key")?;
    let (certificate, expires) = sign(member, ca, &pair, addresses, days)?;
    Ok(Signed { certificate, key: pair.serialize_pem(), expires })
}

/// Like [`signed`], for the public key in PEM format that the member's daemon has created. Returns the certificate.
pub fn signed_for(member: &str, ca: &Path, public_key: &str, days: u32) -> anyhow::Result<String> {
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
        .map_err(|_| anyhow::anyhow!("{} contains no private key; {PEM_REMEDY}", ca_key.display()))?;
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
pub fn for_keys(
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
        .with_context(|| format!("{} contains no certificate; {PEM_REMEDY}", path.display()))?;
    f(&section.parse_x509().with_context(|| format!("{} contains an invalid certificate", path.display()))?)
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let bytes =
        pgfo_system::limited::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(decode_lossy(&bytes).into_bytes())
}

/// Creates the directory, and refuses existing files unless `force` is set.
pub fn prepare(dir: &Path, files: &[&Path], force: bool) -> anyhow::Result<()> {
    fs::create_dir_all(dir).with_context(|| format!("could not create directory {}", dir.display()))?;
    match files.iter().find(|file| file.symlink_metadata().is_ok()) {
        Some(file) if !force => {
            bail!("{} exists: move it away, or overwrite it with --force", file.display())
        }
        _ => Ok(()),
    }
}

/// Writes a file that has its final mode from the first byte on. An existing file is replaced atomically.
pub fn write(path: &Path, text: &str, mode: u32, force: bool) -> anyhow::Result<()> {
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

pub fn rfc3339(time: SystemTime) -> String {
    // The formatter supports only the years 1970 to 9999.
    let last = UNIX_EPOCH + Duration::from_secs(253_402_300_799);
    humantime::format_rfc3339_seconds(time.clamp(UNIX_EPOCH, last)).to_string()
}
