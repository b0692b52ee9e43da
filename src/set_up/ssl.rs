//! Switches `ssl` on where the operator has not, so that the members' logins and WAL are encrypted.
//!
//! The settings and the certificate are stored near the event log, and `postgresql.conf` names them only with `include_if_exists`. A
//! backup that is restored without them therefore starts, and contains no key. This module must never leave settings with which
//! PostgreSQL would not start, and never replaces a certificate that the operator has put to use.

use super::conf_file::{self, AUTO_CONF, Assignment};
use super::files;
use super::transfer::Target;
use anyhow::{Context as _, bail};
use pgfo_events::StartCheck;
use pgfo_postgres::format::values::boolean;
use pgfo_postgres::{SSL_FILE, SettingChange, allows_binding, check_start_with, has_rule};
use pgfo_system::os::{if_there, write_whole};
use rustix::fs::{Access, access};
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

const CERTIFICATE: &str = "pgfo-ssl.pem";
const FILES: [(&str, &str); 2] = [("ssl_cert_file", "server.crt"), ("ssl_key_file", "server.key")];

/// Why `ssl` stays off, with the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{what}")]
pub struct Obstacle {
    pub what: String,
    pub remedy: &'static str,
}

/// Everything in the files that decides on pgfo's settings.
#[derive(Clone, PartialEq, Eq)]
pub struct Situation {
    /// The assignments of `ssl` and of the settings that begin with it, in PostgreSQL's order.
    lines: Vec<(PathBuf, String, String)>,
    /// The operator's certificate, if it and its key are readable.
    certificate: Option<PathBuf>,
    /// pgfo's settings and its certificate, and whether the latter exists.
    own: ([PathBuf; 2], bool),
}

impl Situation {
    /// `log` is the directory of the event log.
    pub fn read(target: &Target, log: &Path) -> anyhow::Result<Self> {
        let mut all = conf_file::assignments(&target.config_file)?;
        let altered = target.data_dir.join(AUTO_CONF);
        if altered.exists() {
            all.extend(conf_file::assignments(&altered)?);
        }
        let of_ssl = |it: Assignment| it.name.starts_with("ssl").then_some((it.file, it.name, it.value));
        let own = own_files(log);
        let exists = own[1].exists();
        let mut this = Self {
            lines: all.into_iter().filter_map(of_ssl).collect(),
            certificate: None,
            own: (own, exists),
        };
        let named = FILES.map(|(name, usual)| target.data_dir.join(this.operators(name).unwrap_or(usual)));
        let is_readable = named.iter().all(|file| access(file, Access::READ_OK).is_ok());
        this.certificate = is_readable.then(|| named[0].clone());
        Ok(this)
    }

    fn operators(&self, name: &str) -> Option<&str> {
        self.lines.iter().rfind(|it| it.1 == name && !is_own(&it.0)).map(|it| it.2.as_str())
    }

    fn is_altered(&self, name: &str) -> bool {
        self.lines.iter().any(|it| it.1 == name && it.0.ends_with(AUTO_CONF))
    }

    /// Brings pgfo's settings up to date, and returns whether PostgreSQL has to reload its configuration. `is_usual` means that this
    /// member or the primary has had TLS, so that the rules are meant for it.
    pub fn settle(&self, target: &Target, member: &str, is_usual: bool) -> anyhow::Result<bool> {
        let ([file, certificate], has_certificate) = &self.own;
        let present: Vec<_> =
            self.lines.iter().filter(|it| it.0 == *file).map(|it| (&*it.1, &*it.2)).collect();
        let is_on = |value: &str| boolean(value) == Some(true);
        let last = self.lines.iter().rfind(|it| it.1 == "ssl");
        let is_refused = last.is_some_and(|it| it.0.ends_with(AUTO_CONF) && !is_on(&it.2));
        let is_operators = self.operators("ssl").is_some_and(is_on);
        if is_refused {
            files::remove(file)?;
            bail!(Obstacle {
                what: "ALTER SYSTEM has switched ssl off".to_owned(),
                remedy: "run `pgfo config reset ssl`"
            });
        }
        // An operator who only repeats `ssl = on` relies on pgfo's certificate.
        if is_operators && (self.certificate.is_some() || present.len() < 2) {
            return files::remove(file).map(|()| !present.is_empty());
        }
        if present.is_empty() && !is_usual {
            require_alike_rules(&target.hba_file)?;
        }
        let path = certificate.to_string_lossy();
        let with_own = [("ssl", "on"), (FILES[0].0, &*path), (FILES[1].0, &*path)];
        // `ALTER SYSTEM` overrides pgfo's certificate, which then stays for the time after a reset.
        let is_overridden = FILES.iter().all(|(name, _)| self.is_altered(name));
        let with_operators = self
            .certificate
            .as_deref()
            .filter(|it| !is_overridden && allows_binding(it))
            .map(|_| &with_own[..1]);
        let mut reason = String::new();
        for wanted in with_operators.into_iter().chain([&with_own[..]]) {
            let is_created = wanted.len() > 1 && !has_certificate;
            if is_created {
                create_certificate(certificate, member)?;
            }
            if present == wanted && last.is_some_and(|it| is_on(&it.2)) {
                return Ok(is_created);
            }
            let change = |(name, value): &(&str, &str)| SettingChange {
                name: (*name).to_owned(),
                value: Some((*value).to_owned()),
            };
            let changes: Vec<_> = wanted.iter().filter(|it| !self.is_altered(it.0)).map(change).collect();
            match check_start_with(&target.bin_dir, &target.data_dir, true, &changes) {
                StartCheck::Passed | StartCheck::BelowPrimary(_) => {
                    return write(&target.config_file, file, wanted).map(|()| true);
                }
                StartCheck::Failed(why) | StartCheck::Unknown(why) => reason = why,
            }
        }
        bail!(Obstacle {
            what: format!("a trial start with ssl = on has failed: {reason}"),
            remedy: "correct that, and pgfo switches ssl on"
        })
    }
}

/// Returns the paths of pgfo's settings and of its certificate.
fn own_files(log: &Path) -> [PathBuf; 2] {
    let place = usize::from(log.parent().is_none_or(|it| access(it, Access::WRITE_OK).is_err()));
    [SSL_FILE, CERTIFICATE].map(|name| pgfo_config::places_near_log(log, name)[place].clone())
}

/// Repairs the certificate that pgfo's settings may name. PostgreSQL does not start if it is lost, or if the group can read it, as
/// Kubernetes arranges for every file of a volume.
pub fn keep_certificate(log: &Path, member: &str) -> anyhow::Result<()> {
    let [settings, certificate] = own_files(log);
    match if_there(certificate.metadata())? {
        None if settings.exists() => create_certificate(&certificate, member),
        Some(found) if found.mode() & 0o777 != 0o600 => {
            std::fs::set_permissions(&certificate, Permissions::from_mode(0o600))
                .with_context(|| format!("could not change the mode of {}", certificate.display()))
        }
        _ => Ok(()),
    }
}

/// Returns whether this value of `ssl_cert_file` names pgfo's certificate.
pub fn is_own_certificate(value: &str) -> bool {
    value.ends_with(CERTIFICATE)
}

fn is_own(file: &Path) -> bool {
    file.as_os_str().as_encoded_bytes().ends_with(SSL_FILE.as_bytes())
}

/// Most clients prefer TLS, so such entries would apply to other clients than they do now.
fn require_alike_rules(hba_file: &Path) -> anyhow::Result<()> {
    if has_rule(hba_file, &["hostssl", "hostnossl"]).map_err(anyhow::Error::msg)? {
        bail!(Obstacle {
            what: "ssl is off, and switching it on would change which clients the hostssl or hostnossl entries of pg_hba.conf admit"
                .to_owned(),
            remedy: "remove those entries or change them to host, and reload PostgreSQL",
        });
    }
    Ok(())
}

/// The certificate is self-signed and does not expire, because channel binding proves the identity. Its algorithm is ECDSA, because
/// libpq cannot bind to Ed25519.
fn create_certificate(file: &Path, member: &str) -> anyhow::Result<()> {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut parameters = rcgen::CertificateParams::default();
    parameters.distinguished_name.push(rcgen::DnType::CommonName, member);
    let pem = parameters.self_signed(&key)?.pem() + &key.serialize_pem();
    write_whole(file, pem.as_bytes(), 0o600).with_context(|| format!("could not write {}", file.display()))
}

fn write(config_file: &Path, file: &Path, settings: &[(&str, &str)]) -> anyhow::Result<()> {
    let lines: String = settings.iter().map(|(name, value)| conf_file::line(name, value) + "\n").collect();
    let text = format!(
        "# Written by pgfo. It removes this file once you set ssl = on with a certificate of your own.\n{lines}"
    );
    write_whole(file, text.as_bytes(), 0o600)
        .with_context(|| format!("could not write {}", file.display()))?;
    let include = conf_file::line("include_if_exists", &file.to_string_lossy()) + "\n";
    // The line comes last, because it overrides `ssl = off`.
    files::change(config_file, |text| {
        let others = without_include(text);
        let line_end: &[u8] = if others.ends_with(b"\n") { b"" } else { b"\n" };
        [&others, line_end, include.as_bytes()].concat()
    })
}

/// A copy of another member's `postgresql.conf` may name another place.
fn without_include(text: &[u8]) -> Vec<u8> {
    let is_include = |line: &[u8]| {
        conf_file::parse(line)
            .is_some_and(|(name, file)| name == "include_if_exists" && is_own(Path::new(&file)))
    };
    conf_file::lines(text).filter(|line| !is_include(line)).collect::<Vec<_>>().concat()
}

/// Removes pgfo's settings and its certificate.
pub fn take_back(config_file: &Path, log: &Path) -> anyhow::Result<()> {
    files::change(config_file, without_include)?;
    let mut own =
        [SSL_FILE, CERTIFICATE].into_iter().flat_map(|name| pgfo_config::places_near_log(log, name));
    own.try_for_each(|file| files::remove(&file))
}
