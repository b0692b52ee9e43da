//! Shortens two long records that differ only slightly. The common parts are omitted, except for the names of the structures
//! that enclose the difference.

/// Texts shorter than this are not shortened.
const SHORT_CHARS: usize = 160;

/// Returns both texts without their common parts, if the texts are long.
pub(super) fn differing(one: &str, other: &str) -> (String, String) {
    let whole = || (one.to_owned(), other.to_owned());
    if one.len().max(other.len()) < SHORT_CHARS {
        return whole();
    }
    let (a, b): (Vec<&str>, Vec<&str>) = (parts(one), parts(other));
    let shared = a.iter().zip(&b).take_while(|(x, y)| x == y).count();
    let rest = a.len().min(b.len()) - shared;
    let tail = a.iter().rev().zip(b.iter().rev()).take(rest).take_while(|(x, y)| x == y).count();
    if shared == 0 {
        return whole();
    }
    let within = open(&a[..shared]);
    let side = |parts: &[&str]| {
        let differs = parts[shared..parts.len() - tail].concat();
        let end = if tail > 0 { " …" } else { "" };
        format!("{within} … {}{end}", differs.trim().trim_end_matches(','))
    };
    (side(&a), side(&b))
}

/// Splits a text into fields. Each field includes its name and the comma or brace that follows it.
fn parts(text: &str) -> Vec<&str> {
    text.split_inclusive([',', '{']).collect()
}

/// Returns the beginnings of all structures that are still open after these parts.
fn open(parts: &[&str]) -> String {
    let mut open: Vec<&str> = Vec::new();
    for part in parts {
        for _ in part.matches('}') {
            open.pop();
        }
        if part.ends_with('{') {
            open.push(part);
        }
    }
    open.concat().trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_differs_is_left() {
        let of = |lsn: u64| {
            let own = serde_json::json!({ "lineage": { "opened": 1 }, "lsn": lsn, "settled": true });
            let ask = serde_json::json!({ "duration": 5_000_000_000_u64, "number": 7, "term": 2 });
            let vote =
                serde_json::json!({ "ask": ask, "candidate": 0, "own": own, "verdict": "ConfirmedDown" });
            format!("voter: {}", serde_json::json!({ "VoteGranted": vote }))
        };
        let (one, other) = differing(&of(16), &of(17));
        assert_eq!(one, r#"voter: {"VoteGranted":{"own":{ … "lsn":16 …"#);
        assert_eq!(other, r#"voter: {"VoteGranted":{"own":{ … "lsn":17 …"#);
        assert_eq!(differing("nothing", "something"), ("nothing".to_owned(), "something".to_owned()));
        let (long, none) = ("x".repeat(300), "y".repeat(300));
        assert_eq!(differing(&long, &none), (long.clone(), none.clone()), "nothing is shared");
    }
}
