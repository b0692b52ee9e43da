//! Checks the `Authorization` header: basic authentication or a bearer token.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use pgfo_config::Http;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

/// The accepted credentials. Their digests are compared, so that the time reveals neither content nor length.
#[derive(Default)]
pub(super) struct Credentials {
    /// The value of `WWW-Authenticate`, or `None` if no credentials are required.
    pub(super) challenge: Option<&'static str>,
    basic: Option<[u8; 32]>,
    bearer: Option<[u8; 32]>,
}

impl Credentials {
    /// A secret is `None` if its file is unusable. That method then admits no client.
    pub(super) fn new(http: &Http, password: Option<String>, token: Option<String>) -> Self {
        let challenge = match http.password_file {
            Some(_) => "Basic realm=\"pgfo\", charset=\"UTF-8\"",
            None => "Bearer realm=\"pgfo\"",
        };
        Self {
            challenge: http.has_authentication().then_some(challenge),
            basic: http
                .username
                .as_ref()
                .zip(password)
                .map(|(user, password)| digest(format!("{user}:{password}"))),
            bearer: token.map(digest),
        }
    }

    pub(super) fn admit(&self, headers: &HeaderMap) -> bool {
        self.challenge.is_none() || self.matches(headers).unwrap_or(false)
    }

    fn matches(&self, headers: &HeaderMap) -> Option<bool> {
        let (scheme, value) =
            std::str::from_utf8(headers.get(AUTHORIZATION)?.as_bytes()).ok()?.split_once(' ')?;
        let (expected, given) = match scheme.to_ascii_lowercase().as_str() {
            "basic" => (self.basic?, digest(STANDARD.decode(value.trim()).ok()?)),
            "bearer" => (self.bearer?, digest(value.trim())),
            _ => return None,
        };
        Some(expected.ct_eq(&given).into())
    }
}

fn digest(secret: impl AsRef<[u8]>) -> [u8; 32] {
    Sha256::digest(secret).into()
}
