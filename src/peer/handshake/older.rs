//! Keeps the hello readable for releases 0.1 and 0.2. They refuse a hello with more fields, and the accepting side sends its
//! hello before it knows the other side's release. The first frame therefore keeps its format, and its version string repeats
//! what release 0.2 reads there: `pgfo 0.3.0 ext, shadow, members 0123456789ab-0123456789ab`.
//!
//! The word `ext` offers a second frame with the extensions. That frame is sent only if both sides offer it, and then replaces
//! everything that the version string says.

use super::{Hello, HelloExtensions};
use crate::known_members::KnownMembers;
use pgfo_events::Capabilities;

const OFFER: &str = " ext";
const SHADOW: &str = ", shadow";
const MEMBERS: &str = ", members ";

/// Returns the version string that is sent for `hello`.
pub(crate) fn version_string(hello: &Hello) -> String {
    let shadow = if hello.extensions.shadow { SHADOW } else { "" };
    let members = hello.extensions.members.map(|KnownMembers { now, first, is_changed }| {
        format!("{MEMBERS}{now:012x}{}{first:012x}", if is_changed { '+' } else { '-' })
    });
    format!("{}{OFFER}{shadow}{}", hello.software, members.unwrap_or_default())
}

/// Converts a received first frame into a hello. Also returns whether the sender offers extensions.
pub(super) fn upgrade(received: Hello) -> (Hello, bool) {
    let text = received.software.as_str();
    let (text, members) = text.split_once(MEMBERS).map_or((text, None), |(text, m)| (text, read_members(m)));
    let (text, shadow) = strip(text, SHADOW);
    let (software, offers) = strip(text, OFFER);
    let extensions = HelloExtensions { shadow, members, ..HelloExtensions::default() };
    (Hello { software: software.to_owned(), extensions, ..received }, offers)
}

/// Returns the capabilities of a member that announces none. Whatever its version, it has at most those of release 0.2.
pub(super) fn capabilities_of(software: &str) -> Capabilities {
    if software.starts_with("pgfo 0.1.") { Capabilities::V0_1 } else { Capabilities::V0_2 }
}

fn strip<'a>(text: &'a str, suffix: &str) -> (&'a str, bool) {
    text.strip_suffix(suffix).map_or((text, false), |rest| (rest, true))
}

fn read_members(text: &str) -> Option<KnownMembers> {
    let (now, first) = text.split_once(['+', '-'])?;
    let number = |hex| u64::from_str_radix(hex, 16).ok();
    Some(KnownMembers { now: number(now)?, first: number(first)?, is_changed: text.contains('+') })
}

#[cfg(test)]
mod tests {
    use super::super::tests::{accept, local};
    use super::super::*;
    use pgfo_events::Capability;
    use tokio::io::AsyncReadExt;

    const ACCEPTED: [u8; 5] = [0, 0, 0, 1, 0];
    const DIGESTS: &str = "members 070707070707-050505050505";

    /// Returns the hello frame of a member of cluster `main`, byte for byte as releases 0.1.0 and 0.2.0 write and read it.
    fn first_frame(member: u8, software: &str) -> Vec<u8> {
        let length = [u8::try_from(software.len()).unwrap()];
        let parts: [&[u8]; 6] =
            [b"pgfo\x00\x03\x04main", &[1; 32], &[1, member], &[1, 2, 3], &length, software.as_bytes()];
        let body = parts.concat();
        [&u32::try_from(body.len()).unwrap().to_be_bytes()[..], &body].concat()
    }

    /// Runs a handshake of member `b` with a member `a` that sends `software` and accepts. Returns the result and what `b` sent.
    async fn meet(software: &str, shadow: bool, dials: bool) -> (Result<Hello, HandshakeError>, Vec<u8>) {
        let mut new = local(1);
        new.hello.extensions.shadow = shadow;
        new.hello.extensions.members = Some(KnownMembers::new([7; 32], [5; 32], false));
        let (mut theirs, mut ours) = tokio::io::duplex(8192);
        theirs.write_all(&[first_frame(b'a', software), ACCEPTED.to_vec()].concat()).await.unwrap();
        let result = match dials {
            true => dial(&mut ours, &new, &Identity::Claimed, MemberId(0)).await,
            false => accept(&mut ours, &new, &Identity::Claimed).await,
        };
        drop(ours);
        let mut sent = Vec::new();
        theirs.read_to_end(&mut sent).await.unwrap();
        (result.map(|(_, hello)| hello), sent)
    }

    #[tokio::test]
    async fn earlier_releases_receive_only_the_frames_that_they_know() {
        let releases = [
            ("pgfo 0.1.0".to_owned(), Capabilities::V0_1),
            (format!("pgfo 0.2.0, {DIGESTS}"), Capabilities::V0_2),
            (format!("pgfo 0.10.0, {DIGESTS}"), Capabilities::V0_2),
        ];
        let expected = [first_frame(b'b', &format!("pgfo 0.3.0 ext, {DIGESTS}")), ACCEPTED.to_vec()].concat();
        for (software, capabilities) in releases {
            for dials in [false, true] {
                let (hello, sent) = meet(&software, false, dials).await;
                let hello = hello.unwrap();
                assert_eq!(hello.capabilities(), capabilities, "{software}");
                assert_eq!(hello.members().is_some(), capabilities.has(Capability::MembershipChanges));
                assert_eq!(sent, expected, "{software}");
            }
        }
    }

    #[tokio::test]
    async fn a_shadow_connects_only_to_a_shadow_of_release_0_2() {
        let (plain, shadow) = (format!("pgfo 0.2.0, {DIGESTS}"), format!("pgfo 0.2.0, shadow, {DIGESTS}"));
        for dials in [false, true] {
            let (hello, sent) = meet(&shadow, true, dials).await;
            assert_eq!(hello.unwrap().software, "pgfo 0.2.0");
            assert!(sent.starts_with(&first_frame(b'b', &format!("pgfo 0.3.0 ext, shadow, {DIGESTS}"))));
            for (software, is_shadow) in [(&*plain, true), (&*shadow, false), ("pgfo 0.1.0", true)] {
                let (result, _) = meet(software, is_shadow, dials).await;
                assert_eq!(result, Err(HandshakeError::RefusedByUs(Refusal::Shadow)), "{software}");
            }
        }
    }

    #[test]
    fn the_version_string_of_this_release_is_short_enough_for_earlier_releases() {
        let mut hello = local(0).hello;
        hello.software = concat!("pgfo ", env!("CARGO_PKG_VERSION")).to_owned();
        hello.extensions.shadow = true;
        hello.extensions.members = Some(KnownMembers::new([255; 32], [255; 32], true));
        assert!(version_string(&hello).len() <= NAME_BYTES_MAX);
    }
}
