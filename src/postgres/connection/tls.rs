//! TLS connections to PostgreSQL, with libpq's meanings of `sslmode`. This module must never accept a certificate that
//! `verify-*` forbids.

use super::answer::Step;
use super::certificates::{self, Unfit};
use super::scram_only::ScramOnly;
use crate::conninfo::protection::NO_ROOT;
use crate::conninfo::{ConnInfo, ConnInfoError, SslMode};
use pgfo_system::text;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme,
};
use sha2::{Digest as _, Sha256};
use std::future::Future;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use tokio_postgres::tls::TlsConnect;

/// The parameters that name a file, each with its default in `~/.postgresql`.
const ROOT: (&str, &str) = ("sslrootcert", "root.crt");
const REVOKED: (&str, &str) = ("sslcrl", "root.crl");
const CERTIFICATE: (&str, &str) = ("sslcert", "postgresql.crt");
const KEY: (&str, &str) = ("sslkey", "postgresql.key");
/// The operating system's CAs are many files, so they count as changed after this time.
const SYSTEM_TRUST_SECONDS: u64 = 60;

/// Builds the TLS settings for `conninfo`, or returns `None` if its mode never uses TLS.
///
/// # Errors
/// Returns an error if a certificate or key file is missing or malformed, or if other users can read a key.
pub(crate) fn client(conninfo: &ConnInfo) -> Result<Option<ClientConfig>, ConnInfoError> {
    (conninfo.sslmode() != SslMode::Disable).then(|| config(conninfo)).transpose()
}

/// Returns a digest that changes whenever one of the files that [`client`] reads has changed.
pub(crate) fn digest_of_files(conninfo: &ConnInfo) -> [u8; 32] {
    let mut digest = Sha256::new();
    for parameter in [ROOT, REVOKED, CERTIFICATE, KEY] {
        digest.update(parameter.0);
        match file(conninfo, parameter).filter(|_| conninfo.sslmode() != SslMode::Disable) {
            Some(name) if name == Path::new("system") => {
                digest.update((UnixTime::now().as_secs() / SYSTEM_TRUST_SECONDS).to_be_bytes());
            }
            // `client` reports a file that it needs and cannot read.
            Some(path) => {
                digest.update(path.metadata().map_or(0, |meta| meta.mode()).to_be_bytes());
                digest.update(pgfo_system::limited::read(&path).unwrap_or_default());
            }
            None => {}
        }
    }
    digest.finalize().into()
}

fn config(conninfo: &ConnInfo) -> Result<ClientConfig, ConnInfoError> {
    let provider = pgfo_system::crypto::provider();
    let verifier = verifier(conninfo, &provider)?;
    let builder = ClientConfig::builder_with_provider(provider);
    let (oldest, newest) =
        (conninfo.get("ssl_min_protocol_version"), conninfo.get("ssl_max_protocol_version"));
    let builder = match (oldest == Some("TLSv1.3"), newest == Some("TLSv1.2")) {
        (false, false) => builder.with_safe_default_protocol_versions(),
        (true, false) => builder.with_protocol_versions(&[&rustls::version::TLS13]),
        (false, true) => builder.with_protocol_versions(&[&rustls::version::TLS12]),
        (true, true) => {
            let expected = "a version not below ssl_min_protocol_version".to_owned();
            return Err(ConnInfoError::Value { key: "ssl_max_protocol_version".to_owned(), expected });
        }
    };
    let builder = builder.map_err(|e| bad("sslmode", Path::new("-"), e.to_string()))?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let config = match client_certificate(conninfo)? {
        None => builder.with_no_client_auth(),
        Some((path, chain, key)) => {
            builder.with_client_auth_cert(chain, key).map_err(|e| bad("sslcert", &path, e.to_string()))?
        }
    };
    Ok(config)
}

fn bad(key: &'static str, path: &Path, what: String) -> ConnInfoError {
    ConnInfoError::File { key, path: path.display().to_string(), what }
}

fn file(conninfo: &ConnInfo, (key, default): (&str, &str)) -> Option<PathBuf> {
    conninfo
        .get(key)
        .map(PathBuf::from)
        .or_else(|| conninfo.default_file(default))
        .filter(|it| it != Path::new(NO_ROOT))
}

fn verifier(
    conninfo: &ConnInfo,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, ConnInfoError> {
    let mode = conninfo.sslmode();
    let must_verify = matches!(mode, SslMode::VerifyCa | SslMode::VerifyFull);
    let trust = match file(conninfo, ROOT) {
        Some(name) if name == Path::new("system") => Some(system_trust(provider)?),
        // As in libpq, `require` verifies the CA if a root certificate is available.
        Some(path) if must_verify || mode == SslMode::Require => Some(trust(conninfo, &path, provider)?),
        None if must_verify => {
            let what = "does not exist: set sslrootcert to the CA's certificate, or use sslrootcert=system for a public CA";
            return Err(bad("sslrootcert", Path::new("~/.postgresql/root.crt"), what.to_owned()));
        }
        _ => None,
    };
    Ok(Arc::new(Verifier { provider: provider.clone(), trust, name: mode == SslMode::VerifyFull }))
}

/// Returns the operating system's trusted CAs.
fn system_trust(provider: &Arc<CryptoProvider>) -> Result<Trust, ConnInfoError> {
    let place = Path::new("system");
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    if roots.add_parsable_certificates(found.certs).0 == 0 {
        let why: Vec<_> = found.errors.iter().map(ToString::to_string).collect();
        let what = format!("contains no CA certificates ({}); install ca-certificates", why.join("; "));
        return Err(bad("sslrootcert", place, what));
    }
    let chain = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
    let chain = chain.map_err(|e| bad("sslrootcert", place, e.to_string()))?;
    Ok(Trust { chain: Some(chain), anchors: Vec::new() })
}

fn trust(conninfo: &ConnInfo, path: &Path, provider: &Arc<CryptoProvider>) -> Result<Trust, ConnInfoError> {
    let anchors = certificates("sslrootcert", path)?;
    let mut roots = RootCertStore::empty();
    let (parsable, _) = roots.add_parsable_certificates(anchors.iter().cloned());
    let revoked = match file(conninfo, REVOKED) {
        Some(path) => sections::<CertificateRevocationListDer<'_>>("sslcrl", &path, "revocation list")?,
        None => Vec::new(),
    };
    // Only webpki can check whether a certificate was revoked.
    let anchors = if revoked.is_empty() { anchors } else { Vec::new() };
    let builder = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let chain = match parsable {
        0 => None,
        _ => Some(builder.with_crls(revoked).build().map_err(|e| bad("sslrootcert", path, e.to_string()))?),
    };
    Ok(Trust { chain, anchors })
}

type ClientCertificate = (PathBuf, Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

fn client_certificate(conninfo: &ConnInfo) -> Result<Option<ClientCertificate>, ConnInfoError> {
    if conninfo.get("sslcertmode") == Some("disable") {
        return Ok(None);
    }
    let Some(path) = file(conninfo, CERTIFICATE) else { return Ok(None) };
    let chain = certificates("sslcert", &path)?;
    let key_path = file(conninfo, KEY).ok_or_else(|| {
        bad(
            "sslkey",
            Path::new("~/.postgresql/postgresql.key"),
            "set sslkey to the certificate's key file".to_owned(),
        )
    })?;
    let meta = std::fs::metadata(&key_path).map_err(|e| bad("sslkey", &key_path, e.to_string()))?;
    // libpq's rule: 0600, or 0640 if it belongs to root.
    let allowed = if meta.uid() == 0 { 0o640 } else { 0o600 };
    if meta.mode() & 0o777 & !allowed != 0 {
        let what = format!("can be read by other users; run chmod {allowed:04o} on it");
        return Err(bad("sslkey", &key_path, what));
    }
    let pem = pem("sslkey", &key_path)?;
    let key = PrivateKeyDer::from_pem_slice(&pem).map_err(|_| {
        let what = "is not a PEM key without a passphrase; create one with `openssl pkey -in KEY -out NEW`";
        bad("sslkey", &key_path, what.to_owned())
    })?;
    Ok(Some((path, chain, key)))
}

fn certificates(key: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, ConnInfoError> {
    sections(key, path, "certificate")
}

/// Returns the sections of one kind in a PEM file, which must contain at least one.
fn sections<T: PemObject>(key: &'static str, path: &Path, kind: &str) -> Result<Vec<T>, ConnInfoError> {
    let found: Result<Vec<_>, _> = T::pem_slice_iter(&pem(key, path)?).collect();
    let found = found.map_err(|e| bad(key, path, e.to_string()))?;
    if found.is_empty() {
        return Err(bad(key, path, format!("contains no PEM {kind}; {}", text::PEM_REMEDY)));
    }
    Ok(found)
}

/// Returns the PEM text of a file. The text around the sections may be in any encoding.
fn pem(key: &'static str, path: &Path) -> Result<Vec<u8>, ConnInfoError> {
    if !path.is_absolute() {
        // The daemon, `--check` and a WAL receiver run in different directories.
        let what = "is not an absolute path; use a path that begins with \"/\" (\"~\" is not expanded)";
        return Err(bad(key, path, what.to_owned()));
    }
    let bytes = pgfo_system::limited::read(path).map_err(|e| bad(key, path, e.to_string()))?;
    Ok(text::decode_lossy(&bytes).into_bytes())
}

/// The CAs that may issue a server's certificate.
#[derive(Debug)]
struct Trust {
    chain: Option<Arc<WebPkiServerVerifier>>,
    /// The CA certificates themselves, for the cases that webpki cannot verify.
    anchors: Vec<CertificateDer<'static>>,
}

impl Trust {
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let error = match &self.chain {
            None => CertificateError::UnknownIssuer,
            Some(chain) => {
                match chain.verify_server_cert(end_entity, intermediates, server_name, &[], now) {
                    Ok(_) => return Ok(()),
                    // webpki checks the name last, so the chain is valid. The name is checked separately.
                    Err(Error::InvalidCertificate(
                        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
                    )) => return Ok(()),
                    Err(Error::InvalidCertificate(error)) => error,
                    Err(other) => return Err(other),
                }
            }
        };
        match error {
            CertificateError::UnknownIssuer | CertificateError::BadEncoding | CertificateError::Other(_)
                if !self.anchors.is_empty() =>
            {
                certificates::issued_by(end_entity, &self.anchors, now).map_err(unfit)
            }
            error => Err(Error::InvalidCertificate(error)),
        }
    }
}

fn unfit(why: Unfit) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(why))))
}

/// Verifies as much of a server's certificate as the mode requires.
#[derive(Debug)]
struct Verifier {
    provider: Arc<CryptoProvider>,
    /// If this is `None`, any certificate is accepted, as in libpq below `verify-ca`.
    trust: Option<Trust>,
    name: bool,
}

impl Verifier {
    /// Verifies the signature with only the public key if webpki cannot parse the certificate.
    fn signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
        verify: VerifySignature,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        match ParsedCertificate::try_from(cert) {
            Ok(_) => verify(message, cert, dss, algorithms),
            Err(error) => {
                let key = certificates::public_key(cert).ok_or(error)?;
                verify_tls13_signature_with_raw_key(message, &key, dss, algorithms)
            }
        }
    }
}

type VerifySignature = fn(
    &[u8],
    &CertificateDer<'_>,
    &DigitallySignedStruct,
    &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error>;

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(trust) = &self.trust {
            trust.verify(end_entity, intermediates, server_name, now)?;
            if self.name {
                certificates::names_host(end_entity, server_name).map_err(unfit)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature(message, cert, dss, verify_tls12_signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signature(message, cert, dss, verify_tls13_signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// The handshake step that is in progress, shared with the future that performs the handshake.
#[derive(Clone, Debug, Default)]
pub(crate) struct StepCell(Arc<AtomicU8>);

impl StepCell {
    pub(crate) fn get(&self) -> Step {
        match self.0.load(Ordering::Relaxed) {
            1 => Step::Tls,
            _ => Step::Authenticate,
        }
    }
}

/// A TLS connector that records in a [`StepCell`] when its handshake is in progress.
pub(crate) struct Traced<T> {
    pub(crate) inner: T,
    pub(crate) step: StepCell,
    pub(crate) needs_scram: bool,
}

impl<S, T> TlsConnect<S> for Traced<T>
where
    T: TlsConnect<S>,
    T::Future: Send + 'static,
    T::Stream: 'static,
    T::Error: 'static,
{
    type Stream = ScramOnly<T::Stream>;
    type Error = T::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Stream, T::Error>> + Send>>;

    fn connect(self, stream: S) -> Self::Future {
        let Self { inner, step, needs_scram } = self;
        step.0.store(1, Ordering::Relaxed);
        let handshake = inner.connect(stream);
        Box::pin(async move {
            let stream = handshake.await?;
            step.0.store(0, Ordering::Relaxed);
            Ok(ScramOnly { stream, is_watching: needs_scram })
        })
    }
}
