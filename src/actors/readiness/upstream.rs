//! Checks that the local standby streams from the primary or from its configured upstream. The sender is identified by the
//! instance that answers at its address, because several names may lead to one server, and one name to different servers.

use super::passing::Passing;
use super::{QUERY_TIMEOUT, ROUND, ReadinessConfig};
use pgfo_core::MemberView;
use pgfo_events::MemberId;
use pgfo_postgres::{Instance, InstanceReadiness, Sender};
use pgfo_system::finding::{Check, Finding};
use tokio::time::Instant;

/// What the local standby streams from.
enum Source {
    Expected,
    Itself,
    Member(MemberId),
    NonMember,
    /// The sender does not accept the login, for this reason.
    Unknown(String),
    /// An expected upstream does not answer, which another check reports.
    Undecided,
}

/// The state of the check. A receiver that streams from the right server is checked only once.
#[derive(Default)]
pub(super) struct Upstream {
    /// The last receiver that was verified, and the primary at that time.
    verified: Option<(Sender, MemberId)>,
    /// The last sender that refused the login, with the time and the reason. Each refusal is an error in its log.
    refused: Option<(Sender, Instant, String)>,
    passing: Passing,
}

impl Upstream {
    pub(super) async fn round(
        &mut self,
        view: &MemberView,
        config: &ReadinessConfig,
        own: Option<&InstanceReadiness>,
    ) -> Vec<Finding> {
        let primary = view.primary().filter(|primary| *primary != view.me());
        let (Some(own), Some(sender), Some(primary)) =
            (own, own.and_then(|own| own.sender.as_ref()), primary)
        else {
            self.passing = Passing::default();
            return Vec::new();
        };
        let source = match self.verified.as_ref().is_some_and(|(s, p)| (s, *p) == (sender, primary)) {
            true => Source::Expected,
            false => self.source(config, own, sender, primary).await,
        };
        let (me, leader) = (view.settings.name(view.me()), view.settings.name(primary));
        let at = format!("{}:{}", sender.host, sender.port);
        let repoint = format!(
            "set primary_conninfo on {me} to the host and port of {leader} with ALTER SYSTEM, and reload PostgreSQL"
        );
        let wrong = |from: &str, remedy: String| {
            let what = format!("this member streams from {from} ({at}) instead of the primary {leader}");
            Finding::new(Check::WrongUpstream, what, remedy)
        };
        let (certain, passing) = match source {
            Source::Expected => {
                self.verified = Some((sender.clone(), primary));
                (Vec::new(), Vec::new())
            }
            Source::Undecided => (Vec::new(), Vec::new()),
            Source::Itself => {
                let first = format!("correct the conninfo of {leader} with `pgfo member set` if it is wrong");
                (vec![wrong("itself", format!("{first}, {repoint}"))], Vec::new())
            }
            Source::NonMember => (vec![wrong("a server that is not a member", repoint)], Vec::new()),
            // A standby streams from another one for a moment after a failover or a change of its upstream.
            Source::Member(other) => {
                let other = view.settings.name(other);
                let remedy =
                    format!("run `pgfo member set {me} upstream={other}` if that is intended; or {repoint}");
                // In shadow mode, another tool manages the cascade.
                (Vec::new(), vec![wrong(other, remedy).hint_if(view.settings.is_shadow())])
            }
            Source::Unknown(why) => {
                let what =
                    format!("could not verify that {at}, from which this member streams, is {leader}: {why}");
                let remedy = format!("let pgfo log in at that address; or {repoint}");
                (Vec::new(), vec![Finding::new(Check::UpstreamUnverified, what, remedy)])
            }
        };
        [certain, self.passing.lasting(passing, Instant::now())].concat()
    }

    async fn source(
        &mut self,
        config: &ReadinessConfig,
        own: &InstanceReadiness,
        sender: &Sender,
        primary: MemberId,
    ) -> Source {
        let until = || Instant::now() + QUERY_TIMEOUT;
        let (connectors, me) = (&config.targets.connectors, config.targets.me);
        let Some(to_primary) = connectors.get(&primary) else { return Source::Undecided };
        if let Some((_, _, why)) =
            self.refused.as_ref().filter(|(s, at, _)| s == sender && at.elapsed() < ROUND)
        {
            return Source::Unknown(why.clone());
        }
        let mut others = connectors.iter().filter(|(member, _)| **member != me);
        let named = others.find(|(_, c)| {
            c.conninfo().hosts().len() == 1 && c.conninfo().has_server(&sender.host, sender.port)
        });
        let found = match named {
            Some((_, connector)) => connector.instance(until()).await,
            None => sender.instance(&own.primary_conninfo.value, to_primary.conninfo(), until()).await,
        };
        let found: Instance = match (found, named) {
            (Ok(found), _) => found,
            (Err(_), Some(_)) => return Source::Undecided,
            (Err(why), None) => {
                self.refused = Some((sender.clone(), Instant::now(), why.clone()));
                return Source::Unknown(why);
            }
        };
        let is_expected = |member: MemberId| member == primary || Some(member) == config.upstream;
        let of_member = |member| if is_expected(member) { Source::Expected } else { Source::Member(member) };
        if found == own.instance {
            return Source::Itself;
        }
        if let Some((member, _)) = named {
            return of_member(*member);
        }
        let mut source = Source::NonMember;
        for (member, connector) in connectors.iter().filter(|(member, _)| **member != me) {
            match connector.instance(until()).await {
                Ok(instance) if instance == found => return of_member(*member),
                Err(_) if is_expected(*member) => source = Source::Undecided,
                Ok(_) | Err(_) => {}
            }
        }
        source
    }
}
