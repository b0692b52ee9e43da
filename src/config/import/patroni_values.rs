//! Reads values in the same way as Patroni, which parses YAML 1.1 and applies Python's rules to the result.

/// A scalar, with its text as written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scalar<'t> {
    pub(super) text: &'t str,
    /// Whether the text has no quotes. Only such a text can be a number or a Boolean in YAML.
    pub(super) plain: bool,
}

impl Scalar<'_> {
    /// Returns whether the text is one of the usual words for "false".
    pub(super) fn says_off(self) -> bool {
        ["false", "off", "no", "0"].contains(&self.text.to_ascii_lowercase().as_str())
    }

    /// Returns Python's truth value, which Patroni uses for most switches. Every string that is not empty is true, even "false".
    pub(super) fn is_true(self) -> bool {
        const FALSE: [&str; 9] = ["false", "False", "FALSE", "off", "Off", "OFF", "no", "No", "NO"];
        let is_false = FALSE.contains(&self.text) || self.text.parse::<f64>().is_ok_and(|n| n == 0.0);
        !(self.text.is_empty() || self.plain && is_false)
    }

    /// Reads a decimal, octal or hexadecimal integer, and rounds a fraction. Patroni uses its default if this returns `None`, which
    /// includes a number with a unit.
    pub(super) fn integer(self) -> Option<i64> {
        let text = if self.plain { self.text.replace('_', "") } else { self.text.trim().to_owned() };
        let digits = text.strip_prefix(['-', '+']).unwrap_or(&text);
        let magnitude = if let Some(hex) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
            i64::from_str_radix(hex, 16).ok()?
        } else if digits.starts_with('0') && !digits.contains(['.', 'e', 'E']) {
            i64::from_str_radix(digits, 8).ok()?
        } else {
            let number = digits.parse::<f64>().ok().filter(|number| number.is_finite())?;
            format!("{number:.0}").parse().unwrap_or(i64::MAX)
        };
        Some(if text.starts_with('-') { magnitude.saturating_neg() } else { magnitude })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_python_finds_false_is_false() {
        let is_true = |text, plain| Scalar { text, plain }.is_true();
        assert!(
            ["false", "No", "OFF", "0", "0.0"]
                .iter()
                .all(|text| !is_true(text, true) && is_true(text, false))
        );
        assert!(["true", "n", "fAlse", "2"].iter().all(|text| is_true(text, true)));
        assert!(!is_true("", false));
    }

    #[test]
    fn integers_are_read_in_three_bases() {
        for (text, number) in [
            ("1_048_576", Some(1 << 20)),
            ("0x10", Some(16)),
            ("010", Some(8)),
            ("0", Some(0)),
            ("-1", Some(-1)),
            ("2.5", Some(2)),
            ("1e3", Some(1000)),
            ("1MB", None),
            ("inf", None),
            ("", None),
        ] {
            assert_eq!(Scalar { text, plain: true }.integer(), number, "{text}");
        }
    }
}
