//! A configured libpq connection string whose secrets are masked for display.
//!
//! This module masks passwords and must never print one: `Debug` and `Display` are masked, and only [`Conninfo::expose`]
//! returns the unmasked text. The module does not interpret the keywords.

use pgfo_postgres::ConnInfo;
use std::ops::Range;
use std::path::Path;

/// The text that replaces a secret.
pub const MASK: &str = "********";

/// A libpq connection string: `keyword=value …` or `postgresql://…`.
#[derive(Clone, Default, PartialEq, Eq, derive_more::Debug, derive_more::Display)]
#[debug("Conninfo({:?})", self.masked())]
#[display("{}", self.masked())]
pub struct Conninfo {
    text: String,
    /// The text with which this host connects, if that differs from the one that the members share.
    login: Option<String>,
}

/// The reason why a text is not a libpq connection string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConninfoError {
    #[error("the connection string is empty")]
    Empty,
    /// A word without `=`.
    #[error("missing \"=\" after a keyword in the connection string")]
    NoEquals,
    /// A quote that is not closed.
    #[error("unterminated quoted value in the connection string")]
    Unclosed,
}

impl Conninfo {
    /// Accepts a syntactically valid connection string. The keywords are not checked.
    ///
    /// # Errors
    /// Returns a [`ConninfoError`] if the text is empty, or is neither in `keyword=value` form nor a URI.
    pub fn new(text: &str) -> Result<Self, ConninfoError> {
        if text.trim().is_empty() {
            return Err(ConninfoError::Empty);
        }
        if uri_rest(text).is_none() {
            keyword_values(text)?;
        }
        Ok(Self { text: text.to_owned(), login: None })
    }

    /// Makes this host connect with its own password file. A text that libpq rejects stays as it is, and fails when it is used.
    #[must_use]
    pub fn with_passfile(self, passfile: Option<&Path>) -> Self {
        let login = passfile.zip(ConnInfo::parameters_of(&self.text).ok()).map(|(file, mut parameters)| {
            parameters.insert("passfile".to_owned(), file.display().to_string());
            ConnInfo::of_parameters(&parameters)
        });
        Self { login, ..self }
    }

    /// Makes this host demand the proof that it knows `member` to give.
    #[must_use]
    pub(super) fn with_protection(self, protected: &super::Protected, member: &str) -> Self {
        Self { login: protected.login(member, self.expose()).or(self.login), ..self }
    }

    /// Returns the unmasked text, including secrets. Use it to connect, never for display.
    pub fn expose(&self) -> &str {
        self.login.as_ref().unwrap_or(&self.text)
    }

    /// Returns the text with every password replaced by [`MASK`].
    pub fn masked(&self) -> String {
        mask_ranges(&self.text, &secret_ranges(&self.text))
    }

    /// Returns the connection string with all passwords removed.
    pub fn without_secrets(&self) -> String {
        let text = &self.text;
        if uri_rest(text).is_none() {
            let pairs = keyword_values(text).unwrap_or_default();
            let plain = pairs.into_iter().filter(|(key, _)| !is_secret(key));
            return plain.map(|(key, value)| format!("{key}={}", &text[value])).collect::<Vec<_>>().join(" ");
        }
        let mut out = String::with_capacity(text.len());
        let mut from = 0;
        for secret in secret_ranges(text) {
            // Remove a query parameter together with its name, and a password together with its colon.
            let before = text[..secret.start].rfind(['?', '&', ':']).unwrap_or(secret.start);
            out.push_str(&text[from..before]);
            from = secret.end;
            if text[before..].starts_with('?') && text[from..].starts_with('&') {
                out.push('?');
                from += 1;
            }
        }
        out.push_str(&text[from..]);
        out
    }

    /// Returns whether the connection string contains a password.
    pub fn has_secret(&self) -> bool {
        secret_ranges(&self.text).iter().any(|range| !range.is_empty())
    }
}

pub(super) fn mask_ranges(text: &str, ranges: &[Range<usize>]) -> String {
    let mut out = String::with_capacity(text.len());
    let mut from = 0;
    for range in ranges {
        out.push_str(&text[from..range.start]);
        out.push_str(MASK);
        from = range.end;
    }
    out.push_str(&text[from..]);
    out
}

/// Returns the byte ranges of the secrets, in order. A malformed text counts as one secret.
fn secret_ranges(text: &str) -> Vec<Range<usize>> {
    if let Some(start) = uri_rest(text) {
        return uri_secret_ranges(text, start);
    }
    match keyword_values(text) {
        Ok(pairs) => pairs.into_iter().filter(|(key, _)| is_secret(key)).map(|(_, value)| value).collect(),
        // A text that cannot be parsed may contain a password anywhere.
        Err(_) => std::iter::once(0..text.len()).collect(),
    }
}

/// Matches `password`, `sslpassword`, `oauth_client_secret`, and similar keywords that libpq may add.
fn is_secret(keyword: &str) -> bool {
    let keyword = keyword.to_ascii_lowercase();
    keyword.contains("password") || keyword.contains("secret")
}

/// Returns the offset at which the authority of a URI begins.
fn uri_rest(text: &str) -> Option<usize> {
    ["postgresql://", "postgres://"]
        .iter()
        .find(|scheme| text.starts_with(**scheme))
        .map(|scheme| scheme.len())
}

fn uri_secret_ranges(text: &str, start: usize) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let authority_end = text[start..].find('/').map_or(text.len(), |slash| start + slash);
    let query_start = text[start..].find('?').map_or(text.len(), |question| start + question);
    // libpq ends the user part at the first "@" before the first "/". A password that contains an unescaped "@" or "/" is
    // invalid, but must still be masked, so use the last "@".
    let user_end = text[start..authority_end].rfind('@').or_else(|| text[start..query_start].rfind('@'));
    if let Some(at) = user_end.map(|offset| start + offset)
        && let Some(colon) = text[start..at].find(':')
    {
        ranges.push(start + colon + 1..at);
    }
    let query_start = query_start.max(ranges.last().map_or(0, |range: &Range<usize>| range.end));
    let mut from = query_start;
    while from < text.len() {
        let end = text[from..].find('&').map_or(text.len(), |ampersand| from + ampersand);
        if let Some(equals) = text[from..end].find('=') {
            let key = &text[from..from + equals];
            // Percent-encoding can disguise the keyword "password".
            if is_secret(key) || key.contains('%') {
                ranges.push(from + equals + 1..end);
            }
        }
        from = end + 1;
    }
    ranges
}

/// Splits `keyword = value` pairs by libpq's rules. Each range covers the value, including its quotes.
fn keyword_values(text: &str) -> Result<Vec<(&str, Range<usize>)>, ConninfoError> {
    let mut pairs = Vec::new();
    let mut rest = 0;
    loop {
        rest += text[rest..].len() - text[rest..].trim_start().len();
        if rest == text.len() {
            return Ok(pairs);
        }
        let key_length =
            text[rest..].find(|c: char| c == '=' || c.is_whitespace()).ok_or(ConninfoError::NoEquals)?;
        let key = &text[rest..rest + key_length];
        let behind = text[rest + key_length..].trim_start();
        let value = behind.strip_prefix('=').ok_or(ConninfoError::NoEquals)?.trim_start();
        if key.is_empty() {
            return Err(ConninfoError::NoEquals);
        }
        let start = text.len() - value.len();
        let end = start + value_length(value)?;
        pairs.push((key, start..end));
        rest = end;
    }
}

fn value_length(value: &str) -> Result<usize, ConninfoError> {
    let quoted = value.starts_with('\'');
    let mut escaped = false;
    for (offset, c) in value.char_indices().skip(usize::from(quoted)) {
        if escaped {
            escaped = false;
        } else if c == '\\' {
            escaped = true;
        } else if quoted && c == '\'' {
            return Ok(offset + 1);
        } else if !quoted && c.is_whitespace() {
            return Ok(offset);
        }
    }
    if quoted { Err(ConninfoError::Unclosed) } else { Ok(value.len()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_password_is_ever_shown() {
        let cases = [
            ("host=a password=s3cret port=5432", "host=a password=******** port=5432"),
            ("password = 's3 \\' cret' host=a", "password = ******** host=a"),
            ("host=a password=s3\\ cret", "host=a password=********"),
            ("host=a PASSWORD=s3&cret", "host=a PASSWORD=********"),
            ("sslpassword=s3cret host=a", "sslpassword=******** host=a"),
            ("postgresql://u:s3cret@h:5432/db", "postgresql://u:********@h:5432/db"),
            ("postgres://u:s3?cret@h/db", "postgres://u:********@h/db"),
            ("postgres://u:s3@cret@h/db", "postgres://u:********@h/db"),
            ("postgres://u:s3/cret@h/db", "postgres://u:********@h/db"),
            (
                "postgres://h/db?password=s3cret&sslmode=disable",
                "postgres://h/db?password=********&sslmode=disable",
            ),
            ("postgres://h/db?%70assword=s3cret", "postgres://h/db?%70assword=********"),
            ("postgres://h:5432/db?user=u", "postgres://h:5432/db?user=u"),
            ("host=a passfile=/etc/pgpass", "host=a passfile=/etc/pgpass"),
        ];
        for (text, masked) in cases {
            let conninfo = Conninfo::new(text).unwrap();
            assert_eq!(conninfo.masked(), masked, "{text}");
            assert_eq!(conninfo.has_secret(), text.contains("s3"), "{text}");
            assert!(!format!("{conninfo:?} {conninfo}").contains("s3"), "{text}");
            assert_eq!(conninfo.expose(), text);
        }
        assert_eq!(Conninfo { text: "host password=s3cret".to_owned(), login: None }.masked(), MASK);
    }

    #[test]
    fn a_password_can_be_left_out() {
        let cases = [
            ("host=a password=s3cret port=5432", "host=a port=5432"),
            ("password = 's3 \\' cret' host = 'a b'", "host='a b'"),
            ("postgresql://u:s3cret@h:5432/db", "postgresql://u@h:5432/db"),
            ("postgres://h/db?password=s3cret&sslmode=disable", "postgres://h/db?sslmode=disable"),
            ("postgres://h/db?a=b&password=s3cret&sslmode=disable", "postgres://h/db?a=b&sslmode=disable"),
            ("postgres://h/db?password=s3cret", "postgres://h/db"),
            ("postgres://h:5432/db?user=u", "postgres://h:5432/db?user=u"),
        ];
        for (text, plain) in cases {
            assert_eq!(Conninfo::new(text).unwrap().without_secrets(), plain, "{text}");
        }
    }

    #[test]
    fn any_text_can_be_masked() {
        let long = "postgres://ü:p@ss/w?ö@h/d?password=é&%=&= password = 'é\\' \\' host=";
        for start in long.char_indices().map(|(index, _)| index) {
            for end in (start..=long.len()).filter(|end| long.is_char_boundary(*end)) {
                let text = &long[start..end];
                assert!(
                    Conninfo { text: text.to_owned(), login: None }.masked().len()
                        <= text.len() + 4 * MASK.len()
                );
            }
        }
    }

    #[test]
    fn an_empty_password_is_no_secret() {
        assert!(!Conninfo::new("host=a password=").unwrap().has_secret());
        assert!(!Conninfo::new("postgres://u:@h/db").unwrap().has_secret());
    }

    #[test]
    fn malformed_text_is_refused() {
        assert_eq!(Conninfo::new("  "), Err(ConninfoError::Empty));
        assert_eq!(Conninfo::new("host"), Err(ConninfoError::NoEquals));
        assert_eq!(Conninfo::new("=a"), Err(ConninfoError::NoEquals));
        assert_eq!(Conninfo::new("host='a"), Err(ConninfoError::Unclosed));
    }
}
