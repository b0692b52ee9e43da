//! The handshake: both sides identify themselves, and each sends the other its verdict.
//!
//! The accepting side sends first. A TLS 1.3 client learns only at its first read that its certificate was refused. Because the
//! client has no data in flight at that point, the alert cannot be lost to a connection reset. No message may pass before both
//! sides have accepted.
//!
//! The frames are, in this order: the accepting side's hello, the dialling side's hello and extensions, the accepting side's
//! extensions, the dialling side's verdict, and the accepting side's verdict.

use crate::frame::{self, FrameError, HANDSHAKE_FRAME_BYTES_MAX};
use crate::key_list::{Fingerprint, KeyObjection, Presented};
use crate::keys::Keys;
use crate::known_members::KnownMembers;
pub use pgfo_core::admission::ProcessNonce;
use pgfo_events::{BootId, Capabilities, Incarnation, MemberId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

/// The version of the handshake and of the messages after it. Members with different versions refuse each other explicitly
/// instead of misreading each other.
pub const PROTOCOL_VERSION: u16 = 3;

/// The first bytes of each hello, before the protocol version. A peer that starts with anything else is not pgfo.
pub const MAGIC: [u8; 4] = *b"pgfo";

/// The maximum length of a name in a hello, in bytes. This is the limit of a DNS label, because certificates carry the names.
pub const NAME_BYTES_MAX: usize = 63;

/// The oldest release with which this one can form a cluster, as its major and minor version.
const RELEASE_MIN: (u32, u32) = (0, 6);

/// The word after the version in a hello. Release 0.6.0 exchanges the extensions only with a member that sends it.
const EXTENDED: &str = " ext";

/// The identity that a member sends when a connection begins.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub cluster: String,
    /// Digest of the membership this member knows.
    pub membership: [u8; 32],
    pub member: String,
    /// Identity of its event log.
    pub incarnation: Incarnation,
    pub boot: BootId,
    pub process: ProcessNonce,
    /// The name and version of the software, such as `pgfo 0.7.0`.
    pub software: String,
    /// The extensions are sent in a frame of their own, because a member refuses a longer hello.
    #[serde(skip)]
    pub extensions: HelloExtensions,
}

pgfo_events::extensions! {
    /// The fields of a hello that a release may extend.
    pub struct HelloExtensions {
        1 => capabilities: Capabilities,
        /// Whether the daemon runs in shadow mode.
        2 => shadow: bool,
        /// The digests of the members that the sender knows.
        3 => members: Option<KnownMembers>,
        /// True for every daemon. Release 0.6.0 otherwise expects it to restart for a new member list.
        4 => changes_members_live: bool,
    }
}

impl Hello {
    /// Returns whether the sender is a release of pgfo that is too old. The capabilities are the same since release 0.4.0, so only
    /// the version shows that.
    fn is_outdated(&self) -> bool {
        let release = || {
            let mut numbers = self.software.strip_prefix("pgfo ")?.split('.').map(str::parse::<u32>);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        };
        release().is_some_and(|release| release < RELEASE_MIN)
    }

    fn is_bounded(&self) -> bool {
        [&self.cluster, &self.member, &self.software].iter().all(|s| s.len() <= NAME_BYTES_MAX)
    }
}

/// Why a member refused another. The refusal is sent to the other side. New variants may only be appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("protocol version {theirs} does not match {ours}: run the same release of pgfo on all members")]
    ProtocolVersion {
        /// Version of the side that refuses.
        ours: u16,
        /// Version of the side that is refused.
        theirs: u16,
    },
    #[error(
        "cluster name \"{theirs}\" does not match \"{ours}\": check the cluster's name in both configurations"
    )]
    Cluster {
        /// The cluster name of the side that refuses.
        ours: String,
        /// The cluster name sent by the side that is refused.
        theirs: String,
    },
    /// One member would count votes that the other does not, or would reach different hosts under the same names.
    #[error(
        "the memberships differ: in both configurations, give each [[member]] section the same name, address, role \
         and votes as before any change by `pgfo member`, and restart pgfo where they were wrong"
    )]
    Membership,
    /// No member has this name.
    #[error("\"{name}\" is not a member of this cluster")]
    UnknownMember { name: String },
    /// The certificate and the hello name different members.
    #[error(
        "\"{claimed}\" presented the certificate of \"{certified}\": check which certificate is installed on which host"
    )]
    NameMismatch { claimed: String, certified: String },
    /// The certificate names no member of this cluster, or several.
    #[error(
        "the certificate names {members} members of this cluster instead of exactly one: create a new one with \
         \"pgfo cert member\""
    )]
    CertificateNames {
        /// How many members it names.
        members: u8,
    },
    /// The member that answered is not the one that was dialled.
    #[error("\"{found}\" answered at the address of \"{expected}\": check the addresses of both")]
    NotAddressee { expected: String, found: String },
    /// The other side claims to be this member.
    #[error("\"{name}\" is this member's own name: each member needs a unique name")]
    Myself { name: String },
    /// One of the two members is in shadow mode. It makes no changes, so the other must not rely on it.
    #[error("only one of the two members runs in shadow mode: start all daemons with --shadow, or none")]
    Shadow,
    /// The refused process is a copy of the member (I5).
    #[error("another process runs as \"{name}\" at {address}: stop pgfo on the clone")]
    Duplicate { name: String, address: String },
    /// The refused process is a copy of the member, or its previous connection has not timed out yet.
    #[error("\"{name}\" at {address} is already connected")]
    AlreadyConnected { name: String, address: String },
    /// The refused process is a copy of the member, or the member has moved.
    #[error(
        "the process that connects as \"{name}\" does not answer at {address}: stop pgfo on a clone, or correct the address with \
         `pgfo member set`"
    )]
    NotAtAddress { name: String, address: String },
    /// The connection was made only to see which process answers.
    #[error("the connection only checked which process answers at this address")]
    AddressCheck,
    /// The certificate is valid, but its key is not the member's (K1).
    #[error("{}", .objection.describe(.name, *.key))]
    Key { name: String, key: Fingerprint, objection: KeyObjection },
    /// The connection was made only to present the key of an invitation.
    #[error("the connection only presented an invitation")]
    InvitationCheck,
    /// The connection was made only to read the configuration, by a host whose daemon does not run yet.
    #[error("the connection only asked for the configuration")]
    ConfigurationRequest,
    /// The refused member runs a release before [`RELEASE_MIN`].
    #[error(
        "\"{name}\" runs {software}, which is too old for this release: upgrade every member to pgfo {}.{}.0 first",
        RELEASE_MIN.0,
        RELEASE_MIN.1
    )]
    Outdated { name: String, software: String },
}

#[derive(Serialize, Deserialize)]
enum Verdict {
    Accepted,
    Refused(Refusal),
}

/// What the transport knows about the other side before its hello arrives.
#[derive(Clone, Debug)]
pub(crate) enum Identity {
    /// Its certificate names this member, and no other, and has this key.
    Certified(MemberId, Fingerprint),
    /// Its certificate does not name exactly one member.
    Unusable(Refusal),
    /// There is no certificate. The connection comes from this host, and the name in its hello is trusted.
    Claimed,
}

impl Identity {
    pub(crate) const fn key(&self) -> Option<Fingerprint> {
        match self {
            Self::Certified(_, key) => Some(*key),
            Self::Unusable(_) | Self::Claimed => None,
        }
    }
}

/// This side's knowledge, against which a hello is checked.
#[derive(derive_more::Debug)]
#[debug("Local({me:?})")]
pub(crate) struct Local {
    pub(crate) hello: Hello,
    pub(crate) me: MemberId,
    pub(crate) names: Vec<String>,
    pub(crate) keys: Arc<Keys>,
}

/// The handshake did not end with both sides accepting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("refused: {0}")]
    RefusedByUs(Refusal),
    #[error("refused by the other side: {0}")]
    RefusedByPeer(Refusal),
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// The other side has proven that it is a member, and waits for the configuration.
    #[error("the other side asks for the configuration")]
    ConfigurationRequested,
}

impl Local {
    fn name(&self, id: MemberId) -> String {
        self.names.get(usize::from(id.0)).cloned().unwrap_or_default()
    }

    /// Returns the member that `hello` proves to be, or why it is refused.
    fn check(
        &self,
        hello: &Hello,
        identity: &Identity,
        dialled: Option<MemberId>,
    ) -> Result<MemberId, Refusal> {
        if hello.cluster != self.hello.cluster {
            let (ours, theirs) = (self.hello.cluster.clone(), hello.cluster.clone());
            return Err(Refusal::Cluster { ours, theirs });
        }
        if let Identity::Unusable(refusal) = identity {
            return Err(refusal.clone());
        }
        if let Identity::Certified(id, _) = identity
            && self.name(*id) != hello.member
        {
            let certified = self.name(*id);
            return Err(Refusal::NameMismatch { claimed: hello.member.clone(), certified });
        }
        if let Some(key) = identity.key() {
            let seen = Presented { key, log: hello.incarnation, is_at_address: dialled.is_some() };
            let refusal = |objection| Refusal::Key { name: hello.member.clone(), key, objection };
            self.keys.judge(&hello.member, seen).map_err(refusal)?;
        }
        if hello.extensions.shadow != self.hello.extensions.shadow {
            return Err(Refusal::Shadow);
        }
        let both = hello.extensions.members.zip(self.hello.extensions.members);
        let agree = both.is_some_and(|(theirs, ours)| theirs.agree_with(ours));
        if hello.membership != self.hello.membership && !agree {
            return Err(Refusal::Membership);
        }
        let position = self.names.iter().position(|n| *n == hello.member);
        let Some(found) = position.and_then(|p| u8::try_from(p).ok()).map(MemberId) else {
            return Err(Refusal::UnknownMember { name: hello.member.clone() });
        };
        if found == self.me {
            return Err(Refusal::Myself { name: hello.member.clone() });
        }
        match dialled {
            Some(expected) if expected != found => {
                Err(Refusal::NotAddressee { expected: self.name(expected), found: hello.member.clone() })
            }
            _ => Ok(found),
        }
    }
}

/// Runs the accepting side: sends the hello, then receives the other side's hello and verdict. On success, the caller sends the
/// verdict with [`conclude`].
pub(crate) async fn greet<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    local: &Local,
    identity: &Identity,
) -> Result<(MemberId, Hello), HandshakeError> {
    write_hello(stream, &local.hello).await?;
    let mut theirs = read_hello(stream).await?;
    if let Ok(hello) = &mut theirs {
        hello.extensions = read_frame(stream).await?;
        write_frame(stream, &local.hello.extensions).await?;
    }
    let ours = judge(theirs, local, identity, None);
    let verdict_in = match &ours {
        // Such a peer may not use the same frames.
        Err(Refusal::ProtocolVersion { .. } | Refusal::Outdated { .. }) => None,
        _ => Some(read_frame(stream).await?),
    };
    match (&ours, &verdict_in) {
        (Ok(_), Some(Verdict::Accepted)) => {}
        (_, Some(Verdict::Refused(Refusal::AddressCheck))) => {
            return Err(HandshakeError::RefusedByPeer(Refusal::AddressCheck));
        }
        (_, Some(Verdict::Refused(Refusal::InvitationCheck))) => {
            let mut verdict = ours;
            if let Identity::Certified(member, key) = *identity {
                let name = local.name(member);
                if local.keys.is_removed(&name) {
                    verdict = Err(Refusal::Key { name, key, objection: KeyObjection::Removed });
                } else {
                    local.keys.redeem(&name, key);
                }
            }
            write_verdict(stream, &verdict).await?;
            return Err(HandshakeError::RefusedByPeer(Refusal::InvitationCheck));
        }
        (_, Some(Verdict::Refused(Refusal::ConfigurationRequest))) => {
            // The key is judged before the rest of the hello, which is not that of a daemon.
            let verdict = match (&ours, identity) {
                (Ok(_) | Err(Refusal::Membership | Refusal::Shadow), Identity::Certified(member, key)) => {
                    let (name, key, objection) = (local.name(*member), *key, KeyObjection::Removed);
                    if local.keys.is_removed(&name) {
                        Err(Refusal::Key { name, key, objection })
                    } else {
                        Ok(())
                    }
                }
                (Ok(_), _) => Err(Refusal::CertificateNames { members: 0 }),
                (Err(refusal), _) => Err(refusal.clone()),
            };
            conclude(stream, verdict).await?;
            return Err(HandshakeError::ConfigurationRequested);
        }
        _ => write_verdict(stream, &ours).await?,
    }
    let removed =
        ours.as_ref().ok().map(|(_, hello)| hello.member.clone()).filter(|name| local.keys.is_removed(name));
    match (settle(ours, verdict_in), removed) {
        // K4: a removed member cannot declare this member a clone.
        (Err(HandshakeError::RefusedByPeer(Refusal::Duplicate { .. })), Some(name)) => {
            Err(HandshakeError::RefusedByUs(Refusal::UnknownMember { name }))
        }
        (settled, _) => settled,
    }
}

/// Ends the accepting side of a handshake by sending `verdict`, and returns it.
pub(crate) async fn conclude<S: AsyncWrite + Unpin, T>(
    stream: &mut S,
    verdict: Result<T, Refusal>,
) -> Result<T, HandshakeError> {
    write_verdict(stream, &verdict).await?;
    verdict.map_err(HandshakeError::RefusedByUs)
}

/// Runs the dialling side only far enough to learn which process answers as `dialled`.
pub(crate) async fn identify<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    local: &Local,
    identity: &Identity,
    dialled: MemberId,
) -> Result<Hello, HandshakeError> {
    let ours = judge(exchange_hellos(stream, &local.hello).await?, local, identity, Some(dialled));
    write_verdict(stream, &Err::<(), _>(Refusal::AddressCheck)).await?;
    ours.map(|(_, hello)| hello).map_err(HandshakeError::RefusedByUs)
}

/// Runs the dialling side only far enough to present a key for `purpose`. Returns the refusal of either side.
pub(crate) async fn present<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    hello: &Hello,
    purpose: Refusal,
) -> Result<Option<Refusal>, FrameError> {
    if let Err(refusal) = exchange_hellos(stream, hello).await? {
        return Ok(Some(refusal));
    }
    write_verdict(stream, &Err::<(), _>(purpose)).await?;
    Ok(match read_frame(stream).await? {
        Verdict::Accepted => None,
        Verdict::Refused(refusal) => Some(refusal),
    })
}

/// Like [`identify`], but returns the other side's hello without judging it.
pub(crate) async fn hello_of<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    ours: &Hello,
) -> Result<Hello, HandshakeError> {
    let hello = exchange_hellos(stream, ours).await?.map_err(HandshakeError::RefusedByUs)?;
    write_verdict(stream, &Err::<(), _>(Refusal::AddressCheck)).await?;
    Ok(hello)
}

/// Runs the dialling side: receives the hello, sends its own hello and verdict, then receives the other side's verdict.
pub(crate) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    local: &Local,
    identity: &Identity,
    dialled: MemberId,
) -> Result<(MemberId, Hello), HandshakeError> {
    let theirs = exchange_hellos(stream, &local.hello).await?;
    let ours = judge(theirs, local, identity, Some(dialled));
    write_verdict(stream, &ours).await?;
    // Wait for the verdict even after a refusal, so that the other side reads ours before the connection closes.
    let verdict_in = read_frame(stream).await;
    match (ours, verdict_in) {
        (Err(refusal), _) => Err(HandshakeError::RefusedByUs(refusal)),
        (ours, verdict_in) => settle(ours, Some(verdict_in?)),
    }
}

/// Exchanges the hellos and the extensions as the dialling side.
async fn exchange_hellos<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    ours: &Hello,
) -> Result<Received, FrameError> {
    let mut theirs = read_hello(stream).await?;
    write_hello(stream, ours).await?;
    if let Ok(hello) = &mut theirs {
        write_frame(stream, &ours.extensions).await?;
        hello.extensions = read_frame(stream).await?;
    }
    Ok(theirs)
}

/// A hello, or the refusal of a release with which the handshake cannot continue.
type Received = Result<Hello, Refusal>;

type Judged = Result<(MemberId, Hello), Refusal>;

fn judge(received: Received, local: &Local, identity: &Identity, dialled: Option<MemberId>) -> Judged {
    let hello = received?;
    local.check(&hello, identity, dialled).map(|id| (id, hello))
}

fn settle(ours: Judged, theirs: Option<Verdict>) -> Result<(MemberId, Hello), HandshakeError> {
    let accepted = ours.map_err(HandshakeError::RefusedByUs)?;
    match theirs {
        Some(Verdict::Refused(refusal)) => Err(HandshakeError::RefusedByPeer(refusal)),
        _ => Ok(accepted),
    }
}

/// Returns the version string that is sent for `hello`.
pub(crate) fn version_string(hello: &Hello) -> String {
    format!("{}{EXTENDED}", hello.software)
}

async fn write_hello<S: AsyncWrite + Unpin>(stream: &mut S, hello: &Hello) -> Result<(), FrameError> {
    let mut body = MAGIC.to_vec();
    body.extend_from_slice(&PROTOCOL_VERSION.to_be_bytes());
    let first_frame = Hello { software: version_string(hello), ..hello.clone() };
    body.extend_from_slice(&frame::encode_body(&first_frame, HANDSHAKE_FRAME_BYTES_MAX)?);
    write(stream, &frame::wrap(&body, HANDSHAKE_FRAME_BYTES_MAX)?).await
}

async fn read_hello<S: AsyncRead + Unpin>(stream: &mut S) -> Result<Received, FrameError> {
    let malformed = |detail: &str| FrameError::Malformed { detail: detail.to_owned() };
    let mut body = Vec::new();
    frame::read_body(stream, HANDSHAKE_FRAME_BYTES_MAX, &mut body).await?;
    let Some((version, rest)) = body.strip_prefix(&MAGIC).and_then(|r| r.split_first_chunk::<2>()) else {
        return Err(malformed("not a pgfo hello message"));
    };
    let theirs = u16::from_be_bytes(*version);
    if theirs != PROTOCOL_VERSION {
        return Ok(Err(Refusal::ProtocolVersion { ours: PROTOCOL_VERSION, theirs }));
    }
    let mut hello: Hello = frame::decode(rest)?;
    if !hello.is_bounded() {
        return Err(malformed("a name in the hello is too long"));
    }
    // Earlier releases append some of their extensions to the version.
    if let Some(end) = [EXTENDED, ","].iter().find_map(|suffix| hello.software.find(suffix)) {
        hello.software.truncate(end);
    }
    if hello.is_outdated() {
        return Ok(Err(Refusal::Outdated { name: hello.member, software: hello.software }));
    }
    Ok(Ok(hello))
}

async fn write_verdict<S: AsyncWrite + Unpin, T>(
    stream: &mut S,
    ours: &Result<T, Refusal>,
) -> Result<(), FrameError> {
    let verdict = match ours {
        Ok(_) => Verdict::Accepted,
        Err(refusal) => Verdict::Refused(refusal.clone()),
    };
    write_frame(stream, &verdict).await
}

async fn write_frame<S: AsyncWrite + Unpin>(
    stream: &mut S,
    value: &impl Serialize,
) -> Result<(), FrameError> {
    write(stream, &frame::encode(value, HANDSHAKE_FRAME_BYTES_MAX)?).await
}

async fn read_frame<S: AsyncRead + Unpin, T: DeserializeOwned>(stream: &mut S) -> Result<T, FrameError> {
    let mut body = Vec::new();
    frame::read_body(stream, HANDSHAKE_FRAME_BYTES_MAX, &mut body).await?;
    frame::decode(&body)
}

async fn write<S: AsyncWrite + Unpin>(stream: &mut S, bytes: &[u8]) -> Result<(), FrameError> {
    stream.write_all(bytes).await.map_err(|e| FrameError::io(&e))?;
    stream.flush().await.map_err(|e| FrameError::io(&e))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn local(me: u8) -> Local {
        let names = vec!["a".to_owned(), "b".to_owned(), "c".to_owned()];
        let hello = Hello {
            cluster: "main".to_owned(),
            membership: [1; 32],
            member: names[usize::from(me)].clone(),
            incarnation: Incarnation(1),
            boot: BootId(2),
            process: ProcessNonce(3),
            software: "pgfo 0.7.0".to_owned(),
            extensions: HelloExtensions { capabilities: Capabilities::CURRENT, ..HelloExtensions::default() },
        };
        Local { hello, me: MemberId(me), names, keys: Arc::default() }
    }

    type Outcome = Result<(MemberId, Hello), HandshakeError>;

    async fn accept(stream: &mut tokio::io::DuplexStream, local: &Local, identity: &Identity) -> Outcome {
        let greeted = greet(stream, local, identity).await?;
        conclude(stream, Ok(greeted)).await
    }

    async fn shake(dialler: Local, acceptor: Local, certified: Identity) -> (Outcome, Outcome) {
        let (mut left, mut right) = tokio::io::duplex(8192);
        tokio::join!(
            dial(&mut left, &dialler, &Identity::Claimed, MemberId(1)),
            accept(&mut right, &acceptor, &certified)
        )
    }

    fn refused(refusal: &Refusal) -> (HandshakeError, HandshakeError) {
        (HandshakeError::RefusedByUs(refusal.clone()), HandshakeError::RefusedByPeer(refusal.clone()))
    }

    #[tokio::test]
    async fn both_learn_who_the_other_is() {
        let (left, right) = shake(local(0), local(1), Identity::Claimed).await;
        assert_eq!(left.unwrap().0, MemberId(1));
        assert_eq!(right.unwrap().0, MemberId(0));
    }

    #[tokio::test]
    async fn members_may_differ_in_what_binds_no_member() {
        let with = |me: u8, membership: u8, members: KnownMembers| {
            let mut local = local(me);
            local.hello.membership = [membership; 32];
            local.hello.extensions.members = Some(members);
            local
        };
        let files = |now: u8| KnownMembers::new([now; 32], [5; 32], false);
        let (left, right) = shake(with(0, 1, files(7)), with(1, 2, files(7)), Identity::Claimed).await;
        assert!(left.is_ok() && right.is_ok(), "{left:?} {right:?}");
        let (left, _) = shake(with(0, 1, files(7)), with(1, 2, files(8)), Identity::Claimed).await;
        assert_eq!(left.unwrap_err(), HandshakeError::RefusedByUs(Refusal::Membership));

        // Once a command has changed the members, a member that was away learns the new list, unless it started with different
        // voters.
        let changed = |first: u8| KnownMembers::new([9; 32], [first; 32], true);
        let (left, right) = shake(with(0, 1, files(7)), with(1, 2, changed(5)), Identity::Claimed).await;
        assert!(left.is_ok() && right.is_ok(), "{left:?} {right:?}");
        let (left, right) = shake(with(0, 1, files(7)), with(1, 2, changed(6)), Identity::Claimed).await;
        assert_eq!(left.unwrap_err(), HandshakeError::RefusedByUs(Refusal::Membership));
        assert_eq!(right.unwrap_err(), HandshakeError::RefusedByUs(Refusal::Membership));
    }

    #[tokio::test]
    async fn both_receive_the_extensions_including_those_of_a_later_release() {
        let mut later = local(0);
        later.hello.extensions.unknown.put(99, &"a later field".to_owned());
        later.hello.extensions.members = Some(KnownMembers::new([7; 32], [5; 32], true));
        let sent = later.hello.clone();
        let (left, right) = shake(later, local(1), Identity::Claimed).await;
        assert_eq!(left.unwrap().1.extensions.capabilities, Capabilities::CURRENT);
        assert_eq!(right.unwrap().1, sent);
    }

    /// Returns the hello frame of a member of the cluster `main`, byte for byte as every release writes it.
    fn first_frame(member: u8, software: &str) -> Vec<u8> {
        let length = [u8::try_from(software.len()).unwrap()];
        let parts: [&[u8]; 6] =
            [b"pgfo\x00\x03\x04main", &[1; 32], &[1, member], &[1, 2, 3], &length, software.as_bytes()];
        frame::wrap(&parts.concat(), HANDSHAKE_FRAME_BYTES_MAX).unwrap()
    }

    /// Runs a handshake of member `b` with a member `a` that sends this version string, no extensions, and its acceptance.
    async fn meet(software: &str, dials: bool) -> Outcome {
        let (mut theirs, mut ours) = tokio::io::duplex(8192);
        theirs.write_all(&first_frame(b'a', software)).await.unwrap();
        write_frame(&mut theirs, &HelloExtensions::default()).await.unwrap();
        write_frame(&mut theirs, &Verdict::Accepted).await.unwrap();
        let outcome = if dials {
            dial(&mut ours, &local(1), &Identity::Claimed, MemberId(0)).await
        } else {
            accept(&mut ours, &local(1), &Identity::Claimed).await
        };
        let expected = first_frame(b'b', "pgfo 0.7.0 ext");
        let mut sent = vec![0; expected.len()];
        tokio::io::AsyncReadExt::read_exact(&mut theirs, &mut sent).await.unwrap();
        assert_eq!(sent, expected);
        outcome
    }

    #[tokio::test]
    async fn only_a_release_before_0_6_is_refused_with_the_upgrade_step() {
        const DIGESTS: &str = "members 070707070707-050505050505";
        for dials in [false, true] {
            for (version, suffix) in [("0.1.0", ""), ("0.2.0", ", shadow"), ("0.5.0", " ext, shadow")] {
                let refusal = meet(&format!("pgfo {version}{suffix}"), dials).await.unwrap_err();
                assert_eq!(
                    refusal.to_string(),
                    format!(
                        "refused: \"a\" runs pgfo {version}, which is too old for this release: upgrade every member to pgfo 0.6.0 first"
                    )
                );
            }
            for version in ["0.6.0", "0.10.0", "1.0.0"] {
                let (_, hello) = meet(&format!("pgfo {version} ext, {DIGESTS}"), dials).await.unwrap();
                assert_eq!(hello.software, format!("pgfo {version}"));
            }
        }
    }

    #[tokio::test]
    async fn a_shadow_and_a_regular_daemon_refuse_each_other() {
        let mut shadow = local(0);
        shadow.hello.extensions.shadow = true;
        let (left, right) = shake(shadow, local(1), Identity::Claimed).await;
        assert_eq!(left.unwrap_err(), HandshakeError::RefusedByUs(Refusal::Shadow));
        assert_eq!(right.unwrap_err(), HandshakeError::RefusedByUs(Refusal::Shadow));
    }

    #[tokio::test]
    async fn another_cluster_is_refused_by_both() {
        let mut outsider = local(0);
        outsider.hello.cluster = "other".to_owned();
        let (left, right) = shake(outsider, local(1), Identity::Claimed).await;
        assert!(matches!(left, Err(HandshakeError::RefusedByUs(Refusal::Cluster { .. }))));
        assert!(matches!(right, Err(HandshakeError::RefusedByUs(Refusal::Cluster { .. }))));
    }

    #[tokio::test]
    async fn the_refused_side_is_informed_why() {
        let (left, right) =
            shake(local(0), local(1), Identity::Certified(MemberId(2), Fingerprint::of(b"c"))).await;
        let (ours, theirs) =
            refused(&Refusal::NameMismatch { claimed: "a".to_owned(), certified: "c".to_owned() });
        assert_eq!(right.unwrap_err(), ours);
        assert_eq!(left.unwrap_err(), theirs);

        let (left, right) = shake(local(0), local(2), Identity::Claimed).await;
        let (ours, theirs) =
            refused(&Refusal::NotAddressee { expected: "b".to_owned(), found: "c".to_owned() });
        assert_eq!(left.unwrap_err(), ours);
        assert_eq!(right.unwrap_err(), theirs);
    }

    #[tokio::test]
    async fn garbage_and_another_version_are_distinguished() {
        let (mut left, mut right) = tokio::io::duplex(8192);
        left.write_all(&frame::wrap(b"GET / HTTP/1.1", 100).unwrap()).await.unwrap();
        let error = accept(&mut right, &local(1), &Identity::Claimed).await.unwrap_err();
        assert!(matches!(error, HandshakeError::Frame(FrameError::Malformed { .. })));

        let (mut left, mut right) = tokio::io::duplex(8192);
        left.write_all(&frame::wrap(b"pgfo\x00\x09whatever", 100).unwrap()).await.unwrap();
        let error = accept(&mut right, &local(1), &Identity::Claimed).await.unwrap_err();
        let wanted = Refusal::ProtocolVersion { ours: PROTOCOL_VERSION, theirs: 9 };
        assert_eq!(error, HandshakeError::RefusedByUs(wanted));
    }
}
