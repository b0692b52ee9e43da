//! What the members tell each other beyond their heartbeats. Each daemon keeps one report about itself, and sends a section when it
//! changes, or all sections on a new connection. A report contains no secret, is not recorded, and no decision depends on it.

pub(crate) mod fetch;
pub(crate) mod host;
pub(crate) mod incident;
pub(crate) mod refresh;

use crate::calls::Calls;
use fetch::FetchProgress;
use host::Description;
use incident::IncidentReport;
use pgfo_actors::CommitsWaiting;
use pgfo_api::call::{Access, Call, CallError};
use pgfo_api::details::Details;
use pgfo_api::operation::Claim;
use pgfo_api::shutdown::ShutdownProgress;
use pgfo_api::stalls::Stall;
use pgfo_api::verify::DataReport;
use pgfo_events::MemberId;
use pgfo_postgres::Obstacle;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};

const DELIVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// One part of a report. It is absent until its member has published it, and in a message if it has not changed.
#[derive(Debug, Serialize)]
#[serde(transparent)]
pub(crate) struct Section<T>(Option<[Rc<T>; 1]>);

impl<T> Section<T> {
    pub(crate) fn get(&self) -> Option<&Rc<T>> {
        // The array keeps a value of `None` apart from an absent section in JSON.
        self.0.as_ref().map(|[value]| value)
    }

    fn set(&mut self, value: Rc<T>) {
        self.0 = Some([value]);
    }

    fn differs_from(&self, other: &Self) -> bool {
        self.get().map(Rc::as_ptr) != other.get().map(Rc::as_ptr)
    }
}

/// A section that a later release has changed beyond recognition counts as absent, so that the others still arrive.
impl<'de, T: DeserializeOwned> Deserialize<'de> for Section<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(serde_json::from_value(serde_json::Value::deserialize(deserializer)?).unwrap_or_default()))
    }
}

impl<T> Default for Section<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> Clone for Section<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

macro_rules! sections {
    ($($(#[$doc:meta])* $name:ident: $type:ty,)*) => {
        /// What one member says about itself. A member ignores the sections that its release does not know.
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub(crate) struct MemberReport {
            $($(#[$doc])* pub(crate) $name: Section<$type>,)*
        }

        impl MemberReport {
            /// Returns the sections that have changed since `sent`, unless there are none.
            fn since(&self, sent: &Self) -> Option<Self> {
                ($(self.$name.differs_from(&sent.$name))||*).then(|| Self {
                    $($name: if self.$name.differs_from(&sent.$name) { self.$name.clone() } else { Section::default() },)*
                })
            }

            fn merge(&mut self, changes: Self) {
                $(if changes.$name.get().is_some() { self.$name = changes.$name; })*
            }
        }
    };
}

sections! {
    /// What the monitors show. It is kept current while any member has an HTTP server.
    details: Details,
    /// The standbys on which work is planned. Only the primary's list counts.
    excluded: Vec<MemberId>,
    /// The member from which this candidate is fetching WAL.
    fetching: Option<MemberId>,
    fetch_progress: Option<FetchProgress>,
    /// The members whose WAL this candidate's elections keep needing.
    needed: Option<Vec<MemberId>>,
    /// M9: the member whose removal this voter has accepted, although it is not in effect.
    removal: Option<MemberId>,
    /// The clients that were connected to the virtual address when this member last served it.
    vip_clients: Vec<std::net::SocketAddr>,
    /// The same for the ports other than PostgreSQL's, each client with its server's port.
    vip_other_clients: Vec<(u16, std::net::SocketAddr)>,
    /// Whether this member gets health checks regularly.
    is_checked: bool,
    /// The commits that waited on the primary at the last refresh.
    commits: Option<CommitsWaiting>,
    /// What prevented the promotion of this standby at the last refresh.
    obstacle: Option<Obstacle>,
    /// The last description of the host that succeeded.
    host: Description,
    /// `None` if the member lacks the hook `incident`.
    incident: Option<IncidentReport>,
    /// The longest recent stalls of all primaries, as far as this member knows them.
    stalls: Vec<Stall>,
    /// A long step of a switchover or a restart.
    shutdown: Option<ShutdownProgress>,
    /// The long operations that this member's files show as unfinished.
    claims: Vec<Claim>,
    /// How far this member's data has been compared with the primary's.
    data: DataReport,
    /// Whether this member's host also has a member of another cluster.
    shares_host: bool,
    /// The boot ID of this member's host.
    boot: String,
    authority: Option<crate::authority::AuthorityPlace>,
    /// `None` unless this member keeps its cache warm.
    warmth: Option<pgfo_api::status::Warmth>,
}

impl MemberReport {
    /// Removes what a witness may not read: PostgreSQL's configuration, and the addresses of clients.
    fn conceal(&mut self) {
        (self.vip_clients, self.vip_other_clients) = Default::default();
        if let Some(host) = self.host.get() {
            self.host.set(Rc::new(Description::clone(host).concealed()));
        }
        if let Some(details) = self.details.get() {
            self.details.set(Rc::new(Details::clone(details).concealed()));
        }
    }
}

/// Gives a member the changed sections of the caller's report.
#[derive(Serialize, Deserialize)]
struct Share(MemberReport);

impl Call for Share {
    const NAME: &'static str = "share-report";
    const ACCESS: Access = Access::Open;
    type Reply = ();
}

/// The reports of all members, including this one. It is cheap to clone.
#[derive(Clone)]
pub(crate) struct Reports(Rc<Inner>);

struct Inner {
    me: MemberId,
    calls: Calls,
    all: watch::Sender<BTreeMap<MemberId, MemberReport>>,
    own_changed: watch::Sender<()>,
    /// What each member has received on its current connection. The lock keeps the deliveries in order.
    sent: RefCell<BTreeMap<MemberId, Rc<Mutex<MemberReport>>>>,
}

impl Reports {
    /// Creates the reports, and accepts those of the other members.
    pub(crate) fn new(me: MemberId, calls: &Calls) -> Self {
        let (all, own_changed, sent) = Default::default();
        let this = Self(Rc::new(Inner { me, calls: calls.clone(), all, own_changed, sent }));
        let reports = this.clone();
        calls.serve(move |from, Share(changes)| {
            reports.edit(from, |report| report.merge(changes));
            std::future::ready(Ok(()))
        });
        this
    }

    /// Returns the last report of a member. It stays while that member is unreachable.
    pub(crate) fn of(&self, member: MemberId) -> MemberReport {
        self.0.all.borrow().get(&member).cloned().unwrap_or_default()
    }

    /// Returns the stalls that a member knows.
    pub(crate) fn stalls_of(&self, member: MemberId) -> Vec<Stall> {
        self.of(member).stalls.get().map(|stalls| stalls.to_vec()).unwrap_or_default()
    }

    /// Replaces a section of this member's report, unless it already has that value.
    pub(crate) fn publish<T: PartialEq>(&self, section: fn(&mut MemberReport) -> &mut Section<T>, value: T) {
        if section(&mut self.of(self.0.me)).get().is_none_or(|before| **before != value) {
            self.edit(self.0.me, |own| section(own).set(Rc::new(value)));
            self.0.own_changed.send_replace(());
        }
    }

    fn edit(&self, member: MemberId, change: impl FnOnce(&mut MemberReport)) {
        self.0.all.send_modify(|all| change(all.entry(member).or_default()));
    }

    /// Returns a channel that announces each change of any report.
    pub(crate) fn changes(&self) -> watch::Receiver<BTreeMap<MemberId, MemberReport>> {
        self.0.all.subscribe()
    }

    /// Returns a channel that announces each change of this member's report.
    pub(crate) fn own_changes(&self) -> watch::Receiver<()> {
        self.0.own_changed.subscribe()
    }

    /// Makes the next delivery to a member complete, because its daemon may have restarted.
    pub(crate) fn note_connection(&self, member: MemberId) {
        self.0.sent.borrow_mut().remove(&member);
    }

    /// Sends a member the sections that it lacks.
    pub(crate) async fn deliver(&self, member: MemberId) -> Result<(), CallError> {
        let sent = Rc::clone(self.0.sent.borrow_mut().entry(member).or_default());
        let mut sent = sent.lock().await;
        let own = self.of(self.0.me);
        if let Some(mut changes) = own.since(&sent).filter(|_| member != self.0.me) {
            if self.0.calls.is_other_witness(member) {
                changes.conceal();
            }
            self.0.calls.ask(member, &Share(changes), DELIVERY_TIMEOUT).await?;
            *sent = own;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changed_sections_travel_and_a_cleared_one_replaces_its_value() {
        let over_the_wire = |changes| serde_json::from_value(serde_json::to_value(changes).unwrap()).unwrap();
        let (mut own, mut theirs) = (MemberReport::default(), MemberReport::default());
        own.obstacle.set(Rc::new(Some(Obstacle::Target("recovery_target".to_owned()))));
        own.excluded.set(Rc::new(vec![MemberId(1)]));
        theirs.merge(over_the_wire(own.since(&MemberReport::default()).unwrap()));
        let sent = own.clone();
        assert!(own.since(&sent).is_none());

        own.obstacle.set(Rc::new(None));
        let changes = own.since(&sent).unwrap();
        assert!(changes.excluded.get().is_none());
        theirs.merge(over_the_wire(changes));
        assert_eq!(**theirs.obstacle.get().unwrap(), None);
        assert_eq!(**theirs.excluded.get().unwrap(), [MemberId(1)]);

        theirs.merge(
            serde_json::from_str(r#"{"obstacle": ["Later"], "later": [1], "excluded": [[]]}"#).unwrap(),
        );
        assert!(theirs.excluded.get().unwrap().is_empty());
    }
}
