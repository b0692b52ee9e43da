//! A daily or weekly period in UTC, such as `02:00-04:00` or `Sat,Sun 23:00-01:00`.

use super::finding::ConfigFault;
use std::fmt;

const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
const DAY_MINUTES: i64 = 24 * 60;
const ALWAYS: Window = Window { days: [true; 7], begin: 0, length: DAY_MINUTES };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The days on which it opens, from Monday on.
    days: [bool; 7],
    /// In minutes.
    begin: i64,
    length: i64,
}

impl std::str::FromStr for Window {
    type Err = ConfigFault;

    fn from_str(text: &str) -> Result<Self, ConfigFault> {
        Self::read(text.trim()).ok_or_else(|| {
            let remedy =
                "write \"always\", or times in UTC such as \"02:00-04:00\" or \"Sat,Sun 23:00-01:00\"";
            ConfigFault::new(format!("{text:?} is not a window"), remedy)
        })
    }
}

impl Window {
    fn read(text: &str) -> Option<Self> {
        if text.eq_ignore_ascii_case("always") {
            return Some(ALWAYS);
        }
        let (names, times) = text.split_at(text.find(|c: char| c.is_ascii_digit())?);
        let mut days = [names.is_empty(); 7];
        for name in names.trim().split_terminator(',') {
            days[DAYS.iter().position(|day| day.eq_ignore_ascii_case(name.trim()))?] = true;
        }
        let minute = |time: &str| {
            let (hours, minutes) = time.trim().split_once(':')?;
            let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
            Some(i64::from(hours) * 60 + i64::from(minutes)).filter(|it| minutes < 60 && *it <= DAY_MINUTES)
        };
        let (begin, end) = times.split_once(['-', '\u{2013}'])?;
        let (begin, end) = (minute(begin)?, minute(end)?);
        let length = if end < begin { end + DAY_MINUTES - begin } else { end - begin };
        (begin < DAY_MINUTES && length > 0).then_some(Self { days, begin, length })
    }

    /// Returns whether the window is open at a time in seconds since 1970.
    pub fn is_open(&self, unix_s: i64) -> bool {
        let since_first_opening = unix_s.div_euclid(60) - self.begin;
        // The first day of 1970 was a Thursday.
        let weekday = (since_first_opening.div_euclid(DAY_MINUTES) + 3).rem_euclid(7);
        self.days[weekday as usize] && since_first_opening.rem_euclid(DAY_MINUTES) < self.length
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == ALWAYS {
            return f.write_str("always");
        }
        if self.days != ALWAYS.days {
            let names = DAYS.into_iter().zip(self.days).filter_map(|(name, opens)| opens.then_some(name));
            write!(f, "{} ", Vec::from_iter(names).join(","))?;
        }
        let (begin, end) = (self.begin, (self.begin + self.length - 1) % DAY_MINUTES + 1);
        write!(f, "{:02}:{:02}-{:02}:{:02}", begin / 60, begin % 60, end / 60, end % 60)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::str::FromStr as _;

    fn is_open(window: &str, at: &str) -> bool {
        let at = humantime::parse_rfc3339_weak(at).unwrap().duration_since(std::time::UNIX_EPOCH).unwrap();
        Window::from_str(window).unwrap().is_open(at.as_secs().cast_signed())
    }

    #[test]
    fn a_window_over_midnight_belongs_to_the_day_on_which_it_opens() {
        // 2027-01-09 is a Saturday.
        let times =
            ["09 00:30:00", "09 22:59:59", "09 23:00:00", "10 00:59:59", "10 01:00:00", "10 23:30:00"];
        let open = times.map(|time| is_open("Sat 23:00-01:00", &format!("2027-01-{time}")));
        assert_eq!(open, [false, false, true, true, false, false]);
        assert!(is_open("always", "2027-01-09 12:00:00") && !is_open("02:00-04:00", "2027-01-09 12:00:00"));
    }

    #[test]
    fn a_window_is_shown_in_a_form_that_is_read_again() {
        for (typed, shown) in [
            ("sun, SAT 2:00 - 4:30", "Sat,Sun 02:00-04:30"),
            ("22:00-0:00", "22:00-24:00"),
            ("00:00-24:00", "always"),
        ] {
            assert_eq!(Window::from_str(typed).unwrap().to_string(), shown);
            assert_eq!(Window::from_str(shown).unwrap(), Window::from_str(typed).unwrap());
        }
        for wrong in [
            "",
            "02:00",
            "02:00-02:00",
            "Mon-Fri 02:00-04:00",
            "2-4",
            "02:60-04:00",
            "02:00-04:00 CET",
            "24:00-01:00",
        ] {
            assert!(Window::from_str(wrong).is_err(), "{wrong}");
        }
    }
}
