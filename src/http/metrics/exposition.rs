//! Writes Prometheus's text format.

use std::fmt::{Display, Write as _};

/// The maximum number of series of one metric. Some labels come from other members, which may run another release.
const SERIES_MAX: usize = 200;
/// The maximum length of a label's value in characters.
const LABEL_CHARS_MAX: usize = 100;

/// The labels of one series, in addition to `scope` and `name`.
pub(super) type Labels<'a> = Vec<(&'static str, &'a str)>;

pub(super) struct Exposition {
    text: String,
    /// The labels of every series. They are those of Patroni's metrics, so that queries can join both.
    common: String,
}

impl Exposition {
    pub(super) fn new(scope: &str, name: &str) -> Self {
        Self {
            text: String::new(),
            common: format!("scope=\"{}\",name=\"{}\"", escaped(scope), escaped(name)),
        }
    }

    pub(super) fn finish(self) -> String {
        self.text
    }

    /// Writes a gauge with one series, or with none if the value is unknown.
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: Option<impl Display>) {
        self.gauges(name, help, value.map(|value| (Vec::new(), value)));
    }

    pub(super) fn flag(&mut self, name: &str, help: &str, value: bool) {
        self.gauge(name, help, Some(u8::from(value)));
    }

    pub(super) fn gauges<'a, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a>, V)>,
    ) {
        self.header(name, "gauge", help);
        self.series(name, series);
    }

    pub(super) fn counters<'a, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        series: impl IntoIterator<Item = (Labels<'a>, V)>,
    ) {
        self.header(name, "counter", help);
        self.series(name, series);
    }

    pub(super) fn header(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string cannot fail.
        let _written = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    pub(super) fn series<'a, V: Display>(
        &mut self,
        name: &str,
        series: impl IntoIterator<Item = (Labels<'a>, V)>,
    ) {
        for (labels, value) in series.into_iter().take(SERIES_MAX) {
            let labels: Vec<String> =
                labels.iter().map(|(key, text)| format!(",{key}=\"{}\"", escaped(text))).collect();
            let _written = writeln!(self.text, "{name}{{{}{}}} {value}", self.common, labels.concat());
        }
    }
}

fn escaped(value: &str) -> String {
    let value: String = value.chars().take(LABEL_CHARS_MAX).collect();
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_stay_text_and_are_limited() {
        let mut out = Exposition::new("c", "n");
        out.gauges("m", "Help.", [(vec![("check", "a\"} 1\n\\")], 2)]);
        assert_eq!(out.text.lines().last(), Some(r#"m{scope="c",name="n",check="a\"} 1\n\\"} 2"#));
        let long = "ä".repeat(1_000);
        out.series("many", (0..1_000).map(|value| (vec![("check", long.as_str())], value)));
        let many: Vec<&str> = out.text.lines().filter(|line| line.starts_with("many")).collect();
        assert_eq!((many.len(), many[0].matches('ä').count()), (SERIES_MAX, LABEL_CHARS_MAX));
    }
}
