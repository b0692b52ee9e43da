//! Mutual TLS 1.3 between members, with the cluster's own certificate authority.
//!
//! A certificate carries the DNS name `NAME.CLUSTER.pgfo`, and so names exactly one member. This file must never accept a
//! certificate that the authority did not sign, and never fall back to a version below TLS 1.3. It never displays the content
//! of a key file.

use crate::handshake::{Identity, Refusal};
use crate::key_list::Fingerprint;
use pgfo_config::is_name;
use pgfo_events::MemberId;
use rustls::client::{Resumption, verify_server_name};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{NoServerSessionStorage, ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::fmt;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The last label of the names in certificates. No such domain exists, so no public authority signs it.
pub const NAME_SUFFIX: &str = "pgfo";

/// The maximum size of a certificate or key file, in bytes. A chain of several certificates fits.
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// The first line of the CA file while the authority is being replaced.
pub const REPLACEMENT_MARK: &str = "# pgfo: the certificate authority is being replaced.";

/// The paths of the certificate files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsPaths {
    pub ca: PathBuf,
    /// This member's certificate, PEM.
    pub certificate: PathBuf,
    /// This member's private key, PEM, readable by its owner alone.
    pub key: PathBuf,
}

/// A certificate or key file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsFileError {
    /// The file cannot be read.
    #[error("cannot read {}: {cause}; create certificates with \"pgfo cert\", and check the file's owner and mode", path.display())]
    Read { path: PathBuf, cause: std::io::Error },
    /// The file does not contain the expected kind of data.
    #[error("{} contains no usable {what} ({detail}); recreate it with \"pgfo cert\"", path.display())]
    Content {
        path: PathBuf,
        /// What the file should contain.
        what: &'static str,
        /// The parser's error message; never the file's content.
        detail: String,
    },
    /// Users other than the owner can read the key.
    #[error("{} has mode {mode:04o}, so other users can read the key: run \"chmod 600 {}\"", path.display(), path.display())]
    KeyMode { path: PathBuf, mode: u32 },
    /// The certificate belongs to another member or another cluster.
    #[error("{} does not name {expected}: create this member's certificate with \"pgfo cert member\"", path.display())]
    NotOurs {
        path: PathBuf,
        /// DNS name that it should carry.
        expected: String,
    },
    /// The key does not match the certificate.
    #[error("{} and {} do not belong together ({detail}): copy both from the same run of \"pgfo cert member\"", certificate.display(), key.display())]
    Pair { certificate: PathBuf, key: PathBuf, detail: String },
    /// A name that no certificate can carry.
    #[error(
        "\"{name}\" cannot be used in a certificate: use at most 63 letters, digits, '-', '_' and '.', starting with \
         a letter or digit (in a name that contains a '.', each '.' and '_' counts twice)"
    )]
    Name {
        /// The name of a member or a cluster.
        name: String,
    },
}

/// Returns the DNS name that the certificate of `member` carries.
pub fn certificate_name(member: &str, cluster: &str) -> Result<String, TlsFileError> {
    Ok(format!("{}.{}.{NAME_SUFFIX}", label(member)?, label(cluster)?))
}

/// Returns the DNS label for a name. No other name in the cluster has the same label; both names and labels are
/// case-insensitive. Characters that a label cannot contain are escaped, and such a label begins with an underscore, which no
/// name does.
fn label(name: &str) -> Result<String, TlsFileError> {
    const LABEL_MAX: usize = 63;
    let lower = name.to_ascii_lowercase();
    let label = if !lower.contains('.') && lower.ends_with(|c: char| c.is_ascii_alphanumeric()) {
        lower
    } else {
        let spelled = lower.replace('_', "_u").replace('.', "_d");
        format!("_{}", spelled.strip_suffix('-').map_or(spelled.clone(), |rest| format!("{rest}_h")))
    };
    match is_name(name) && label.len() <= LABEL_MAX {
        true => Ok(label),
        false => Err(TlsFileError::Name { name: name.to_owned() }),
    }
}

impl TlsPaths {
    fn read(&self) -> Result<[Vec<u8>; 3], TlsFileError> {
        let contents = [read(&self.ca)?, read(&self.certificate)?, read(&self.key)?];
        check_key_mode(&self.key).map(|()| contents)
    }
}

/// Certificates and key, loaded and checked; cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("TlsMaterial(expires at {expires_unix_s:?})")]
pub struct TlsMaterial {
    pub(crate) connector: TlsConnector,
    pub(crate) acceptor: TlsAcceptor,
    expires_unix_s: i64,
    key: Fingerprint,
    authorities: Vec<Fingerprint>,
    is_trusted: bool,
    is_replacing_authority: bool,
    digest: Fingerprint,
    /// The digests of all three files.
    files: [Fingerprint; 3],
}

impl TlsMaterial {
    /// Loads the files, and checks that they belong together and name `member` of `cluster`. An expired certificate is loaded;
    /// peers then refuse it and report why.
    pub fn load(paths: &TlsPaths, member: &str, cluster: &str) -> Result<Self, TlsFileError> {
        Self::of_pem(paths, paths.read()?.each_ref().map(Vec::as_slice), member, cluster)
    }

    /// Returns whether the files still have the contents that were loaded. That is much cheaper than checking their keys again.
    pub fn is_saved_in(&self, paths: &TlsPaths) -> Result<bool, TlsFileError> {
        Ok(paths.read()?.map(|contents| Fingerprint::of(&contents)) == self.files)
    }

    /// Like [`Self::load`], for the contents that the files in `paths` would have.
    pub fn of_pem(
        paths: &TlsPaths,
        [ca, certificate, key]: [&[u8]; 3],
        member: &str,
        cluster: &str,
    ) -> Result<Self, TlsFileError> {
        let files = [ca, certificate, key].map(Fingerprint::of);
        let mut roots = RootCertStore::empty();
        let mut authorities = Vec::new();
        for root in certificates(&paths.ca, ca)? {
            authorities.extend(key_of(&root));
            roots.add(root).map_err(|e| content(&paths.ca, "CA certificate", &e))?;
        }
        let roots = Arc::new(roots);
        let chain = certificates(&paths.certificate, certificate)?;
        let first = chain.first().ok_or_else(|| content(&paths.certificate, "certificate", &"empty"))?;
        let expected = certificate_name(member, cluster)?;
        if !names(first, &expected) {
            return Err(TlsFileError::NotOurs { path: paths.certificate.clone(), expected });
        }
        let (_, parsed) = x509_parser::parse_x509_certificate(first)
            .map_err(|e| content(&paths.certificate, "certificate", &e))?;
        let expires_unix_s = parsed.validity().not_after.timestamp();
        let fingerprint = Fingerprint::of(parsed.public_key().raw);
        let provider = pgfo_system::crypto::provider();
        // During a renewal the file holds two keys, so that it matches both the previous certificate and the next one.
        let mut keys: Vec<_> = PrivateKeyDer::pem_slice_iter(key).map_while(Result::ok).collect();
        keys.sort_by_cached_key(|key| {
            CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider).is_err()
        });
        let key = keys.into_iter().next();
        let key = key.ok_or_else(|| content(&paths.key, "private key", &"no PRIVATE KEY section"))?;
        let pair = |e: rustls::Error| TlsFileError::Pair {
            certificate: paths.certificate.clone(),
            key: paths.key.clone(),
            detail: e.to_string(),
        };
        let verifier = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), Arc::clone(&provider))
            .build()
            .map_err(|e| content(&paths.ca, "CA certificate", &e))?;
        let is_trusted = verifier.verify_client_cert(first, &chain[1..], UnixTime::now()).is_ok();
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(pair)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(pair)?;
        // No session resumption: each connection presents its certificate again, and is verified against the currently loaded
        // files.
        server.send_tls13_tickets = 0;
        server.session_storage = Arc::new(NoServerSessionStorage {});
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(pair)?
            .with_root_certificates(roots)
            .with_client_auth_cert(chain, key)
            .map_err(pair)?;
        client.resumption = Resumption::disabled();
        Ok(Self {
            connector: TlsConnector::from(Arc::new(client)),
            acceptor: TlsAcceptor::from(Arc::new(server)),
            expires_unix_s,
            key: fingerprint,
            authorities,
            is_trusted,
            is_replacing_authority: ca.starts_with(REPLACEMENT_MARK.as_bytes()),
            digest: Fingerprint::of(&[ca, certificate].concat()),
            files,
        })
    }

    /// Returns the key of this member's certificate.
    pub const fn key(&self) -> Fingerprint {
        self.key
    }

    /// Returns the keys of the trusted authorities.
    pub fn authorities(&self) -> &[Fingerprint] {
        &self.authorities
    }

    /// Returns whether this member's certificate was valid under the trusted authorities when it was loaded.
    pub const fn is_trusted(&self) -> bool {
        self.is_trusted
    }

    pub const fn is_replacing_authority(&self) -> bool {
        self.is_replacing_authority
    }

    /// Returns the digest of the CA file and the certificate.
    pub const fn digest(&self) -> Fingerprint {
        self.digest
    }

    /// Returns when this member's certificate expires, in seconds since 1970-01-01 UTC.
    pub const fn expires_unix_s(&self) -> i64 {
        self.expires_unix_s
    }
}

/// Returns the member that the certificate names, if it names exactly one.
pub(crate) fn identity(
    chain: Option<&[CertificateDer<'_>]>,
    names_by_id: &[String],
    cluster: &str,
) -> Identity {
    let Some((leaf, key)) = chain.and_then(<[_]>::first).and_then(|leaf| Some((leaf, key_of(leaf)?))) else {
        return Identity::Unusable(Refusal::CertificateNames { members: 0 });
    };
    let mut found = (0_u8..)
        .zip(names_by_id)
        .filter(|(_, member)| certificate_name(member, cluster).is_ok_and(|expected| names(leaf, &expected)));
    match (found.next(), found.count()) {
        (Some((id, _)), 0) => Identity::Certified(MemberId(id), key),
        (None, _) => Identity::Unusable(Refusal::CertificateNames { members: 0 }),
        (Some(_), more) => {
            let members = u8::try_from(more).unwrap_or(u8::MAX).saturating_add(1);
            Identity::Unusable(Refusal::CertificateNames { members })
        }
    }
}

/// Returns the key of the authority in a PEM text that holds exactly one certificate.
pub fn only_key_in(pem: &[u8]) -> Option<Fingerprint> {
    key_in(pem).filter(|_| CertificateDer::pem_slice_iter(pem).count() == 1)
}

/// Returns whether an authority in the CA file `trusted` has endorsed the authority with the key `successor`. An endorsement is a
/// certificate for that key whose member name is the key's fingerprint. No member can have such a certificate.
pub fn is_endorsed(trusted: &[u8], endorsement: &[u8], successor: Fingerprint, cluster: &str) -> bool {
    let verified = || {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(trusted).map_while(Result::ok));
        let provider = pgfo_system::crypto::provider();
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().ok()?;
        let certificate = CertificateDer::from_pem_slice(endorsement).ok()?;
        verifier.verify_client_cert(&certificate, &[], UnixTime::now()).ok()?;
        Some(
            key_of(&certificate)? == successor
                && names(&certificate, &certificate_name(&successor.to_string(), cluster).ok()?),
        )
    };
    verified() == Some(true)
}

/// Returns the key of the first certificate in a PEM text.
pub fn key_in(pem: &[u8]) -> Option<Fingerprint> {
    key_of(&CertificateDer::from_pem_slice(pem).ok()?)
}

fn key_of(certificate: &CertificateDer<'_>) -> Option<Fingerprint> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(Fingerprint::of(parsed.public_key().raw))
}

/// Returns `member`'s name as TLS compares it.
pub(crate) fn server_name(member: &str, cluster: &str) -> Result<ServerName<'static>, TlsFileError> {
    let name = certificate_name(member, cluster)?;
    ServerName::try_from(name).map_err(|_| TlsFileError::Name { name: member.to_owned() })
}

fn names(certificate: &CertificateDer<'_>, dns_name: &str) -> bool {
    let Ok(name) = ServerName::try_from(dns_name) else { return false };
    ParsedCertificate::try_from(certificate).is_ok_and(|c| verify_server_name(&c, &name).is_ok())
}

fn content(path: &Path, what: &'static str, detail: &dyn fmt::Display) -> TlsFileError {
    TlsFileError::Content { path: path.to_owned(), what, detail: detail.to_string() }
}

/// Reads a PEM file.
pub fn read(path: &Path) -> Result<Vec<u8>, TlsFileError> {
    let read_error = |cause| TlsFileError::Read { path: path.to_owned(), cause };
    let metadata = fs::metadata(path).map_err(read_error)?;
    if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX {
        return Err(content(path, "PEM", &"not a regular file, or too large"));
    }
    let bytes = pgfo_system::limited::read(path).map_err(read_error)?;
    // The text around the PEM sections may be in any encoding.
    Ok(pgfo_system::text::decode_lossy(&bytes).into_bytes())
}

fn certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsFileError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(content(path, "certificate", &"no CERTIFICATE section")),
        Err(e) => Err(content(path, "certificate", &e)),
    }
}

fn check_key_mode(path: &Path) -> Result<(), TlsFileError> {
    let metadata = fs::metadata(path).map_err(|cause| TlsFileError::Read { path: path.to_owned(), cause })?;
    let mode = metadata.permissions().mode() & 0o7777;
    // Group reading is allowed for root's files, as PostgreSQL allows it for its own key.
    let group_allowed = std::os::unix::fs::MetadataExt::uid(&metadata) == 0;
    let forbidden = if group_allowed { 0o027 } else { 0o077 };
    if mode & forbidden != 0 {
        return Err(TlsFileError::KeyMode { path: path.to_owned(), mode });
    }
    Ok(())
}

/// Returns the number of whole days until a certificate expires. It is negative after the expiry.
pub fn days_until(expires_unix_s: i64) -> i64 {
    (expires_unix_s - pgfo_system::os::wall_now().0.div_euclid(1_000_000_000)).div_euclid(24 * 3600)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_a_certificate_of_its_own() {
        assert_eq!(certificate_name("PG-Node.01", "Main").unwrap(), "_pg-node_d01.main.pgfo");
        let names = ["a.b", "a_b", "a-b", "a_db", "a-", "a_", "a.", "a-.", "a.b.", "a"];
        let labels: std::collections::BTreeSet<_> = names.iter().map(|n| label(n).unwrap()).collect();
        assert_eq!(labels.len(), names.len(), "{labels:?}");
        for label in labels {
            assert!(ServerName::try_from(format!("{label}.main.pgfo")).is_ok(), "{label}");
        }
    }

    #[test]
    fn names_that_certificates_cannot_carry_are_refused() {
        assert_eq!(certificate_name("node_1", "main").unwrap(), "node_1.main.pgfo");
        let long = "x".repeat(64);
        let dotted = format!("{}.b", "x".repeat(61));
        for bad in ["", "a/b", "-a", "_a", "*", "ä", long.as_str(), dotted.as_str()] {
            assert!(certificate_name(bad, "main").is_err(), "{bad:?}");
            assert!(certificate_name("node", bad).is_err(), "{bad:?}");
        }
    }
}
