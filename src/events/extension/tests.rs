//! Tests the encoding of extensions between an earlier and a later release.

use super::*;
use bincode::Options;

crate::extensions! {
    /// The extensions of one release.
    pub struct Earlier {
        2 => number: u32,
    }
}

crate::extensions! {
    /// The extensions of the next release.
    pub struct Later {
        1 => flag: bool,
        2 => number: u32,
        7 => names: Vec<String>,
    }
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
struct Sample {
    first: Option<u8>,
    second: u32,
    extensions: Earlier,
}

extensible!(Sample { first: Option<u8>, second });

fn encode(value: &impl Serialize) -> Vec<u8> {
    bincode::options().serialize(value).unwrap()
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    bincode::options().deserialize(bytes).map_err(|error| error.to_string())
}

#[test]
fn unknown_tags_are_skipped_and_written_again() {
    let names = vec!["zürich".to_owned(), String::new()];
    let later = Later { flag: true, number: 70_000, names, ..Later::default() };
    assert!(!later.is_empty());
    let earlier: Earlier = decode(&encode(&later)).unwrap();
    assert_eq!(earlier.number, 70_000);
    assert_eq!(encode(&earlier), encode(&later));
    assert_eq!(decode(&encode(&earlier)), Ok(later));
}

#[test]
fn a_value_without_extensions_keeps_its_first_format() {
    for first in [None, Some(2)] {
        let sample = Sample { first, second: 9, extensions: Earlier::default() };
        assert_eq!(encode(&sample), encode(&(first, 9_u32)));
        assert_eq!(decode(&encode(&sample)), Ok(sample));
    }
}

#[test]
fn the_extended_format_is_a_marker_the_first_format_and_the_list() {
    let sample =
        Sample { first: Some(5), second: 9, extensions: Earlier { number: 4, ..Earlier::default() } };
    let bytes = [2, 1, 5, 9, 1, 2, 1, 4];
    assert_eq!(encode(&sample), bytes);
    assert_eq!(decode(&bytes), Ok(sample));
    for end in 0..bytes.len() {
        assert!(decode::<Sample>(&bytes[..end]).is_err(), "{end}");
    }
    assert!(decode::<Sample>(&[3, 9]).is_err());
}

#[test]
fn a_list_that_no_release_writes_is_refused() {
    type Entries<'a> = &'a [(u32, &'a [u64])];
    let lists: [(Entries, u32); 8] = [
        (&[(2, &[1]), (1, &[1])], 1),
        (&[(9, &[1]), (9, &[1])], 9),
        (&[(2, &[0])], 2),
        (&[(2, &[])], 2),
        (&[(2, &[1, 1])], 2),
        (&[(2, &[u64::MAX])], 2),
        (&[(7, &[u64::MAX, 1, 97])], 7),
        (&[(7, &[1, 1, 255])], 7),
    ];
    for (list, tag) in lists {
        assert_eq!(decode::<Later>(&encode(&list)), Err(InvalidExtension { tag }.to_string()), "{list:?}");
    }
}
