//! Derives the authority and a member's key from the cluster's secret. A member that has lost its volume thus keeps its key (K1).

use super::options::variable;
use crate::cert;
use crate::init::CERTIFICATE_DAYS;
use anyhow::Context as _;
use pgfo_host::exit::Refusal;
use pgfo_peer::{TlsMaterial, TlsPaths};
use rcgen::{KeyPair, PKCS_ED25519};
use ring::{hmac, pbkdf2};
use std::num::NonZeroU32;

/// Every host that reaches a member sees its certificate, and can test guesses of the secret against it.
const SECRET_CHARS_MIN: usize = 16;
const ITERATIONS: NonZeroU32 = NonZeroU32::new(100_000).unwrap();
/// The PKCS #8 document of an Ed25519 key, up to its seed (RFC 8410).
const KEY_PREFIX: [u8; 16] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20];

/// The certificates and the key of a member, in PEM format.
pub(super) struct Identity {
    pub(super) ca: String,
    pub(super) certificate: String,
    pub(super) key: String,
    pub(super) material: TlsMaterial,
}

impl Identity {
    pub(super) fn of_environment(cluster: &str, member: &str) -> Result<Self, Refusal> {
        let secret = variable("PGFO_SECRET")?.unwrap_or_default();
        if secret.trim().chars().count() < SECRET_CHARS_MIN {
            return Err(format!(
                "the cluster needs a secret of at least {SECRET_CHARS_MIN} characters: give every member the same output of `openssl \
                 rand -hex 24` in PGFO_SECRET, or in the file that PGFO_SECRET_FILE names"
            )
            .into());
        }
        Self::derive(secret.trim(), cluster, member).map_err(|why| format!("{why:#}").into())
    }

    fn derive(secret: &str, cluster: &str, member: &str) -> anyhow::Result<Self> {
        let (salt, mut root) = (format!("pgfo cluster {cluster}"), [0; 32]);
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt.as_bytes(), secret.as_bytes(), &mut root);
        let key_for = |purpose: &str| {
            let seed = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &root), purpose.as_bytes());
            KeyPair::from_pkcs8_der_and_sign_algo(
                &[&KEY_PREFIX, seed.as_ref()].concat().into(),
                &PKCS_ED25519,
            )
            .context("could not derive a key")
        };
        let key = key_for(&format!("member {member}"))?;
        let (ca, certificate) =
            cert::for_keys((cluster, key_for("authority")?), (member, &key), CERTIFICATE_DAYS)?;
        let (key, named) = (key.serialize_pem(), || "the secret".into());
        let paths = TlsPaths { ca: named(), certificate: named(), key: named() };
        let material =
            TlsMaterial::of_pem(&paths, [&ca, &certificate, &key].map(String::as_bytes), member, cluster)?;
        Ok(Self { ca, certificate, key, material })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The members of running clusters have these keys.
    #[test]
    fn the_keys_depend_only_on_the_secret_and_the_names() {
        let keys = |secret, cluster, member| {
            let material = Identity::derive(secret, cluster, member).unwrap().material;
            assert!(material.is_trusted());
            (material.authorities()[0].to_string(), material.key().to_string())
        };
        let (authority, key) = keys("0123456789abcdef", "main", "node1");
        assert_eq!(
            (authority.as_str(), key.as_str()),
            ("4b545ccd76edf82d14ac12b1564b2e7c", "d20878b62a4025e9a10a849b0603acd3")
        );
        let (same, other) = keys("0123456789abcdef", "main", "node2");
        assert!(same == authority && other != key);
        assert_ne!(keys("0123456789abcdef", "test", "node1").0, authority);
        assert_ne!(keys("0123456789abcdeg", "main", "node1").0, authority);
    }
}
