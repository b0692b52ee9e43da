//! Talks to the servers of a cluster that pgfo does not manage. It uses only the replication protocol, and changes only its own slots.

use crate::format::control_data::STANDBY_MINIMUMS;
use crate::{
    ConnInfo, ConnInfoError, Connector, Environment, LinkError, ReplicationLink, ServerIdentity, SqlState,
};
use pgfo_events::{Lsn, Timeline};
use sha2::{Digest as _, Sha256};
use std::time::Duration;
use tokio::time::{Instant, timeout};

const ANSWER_MAX: Duration = Duration::from_secs(3);
const CHECKPOINT_MAX: Duration = Duration::from_secs(1800);
/// The beginning of the names of the slots with which members follow.
pub const SLOT_PREFIX: &str = "pgfo_follow_";
const DUPLICATE_OBJECT: SqlState = SqlState(*b"42710");
const UNDEFINED_OBJECT: SqlState = SqlState(*b"42704");

/// Returns the name of a member's slot, which is also its `application_name`. It is unlike the name of any standby of the source, which
/// may have a member of the same name. `identity` distinguishes this member from those of other clusters that follow the same source.
pub fn slot_name(member: &str, identity: &str) -> String {
    let plain =
        member.chars().take(32).map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '_' });
    let digest: String = Sha256::digest(identity).iter().take(4).map(|byte| format!("{byte:02x}")).collect();
    format!("{SLOT_PREFIX}{}_{digest}", plain.collect::<String>())
}

/// Returns whether a `primary_conninfo` is that of a member that follows an outside cluster. Nothing else may change it then.
pub fn is_following(primary_conninfo: &str) -> bool {
    ConnInfo::application_name_of(primary_conninfo).is_some_and(|name| name.starts_with(SLOT_PREFIX))
}

/// One server from which a member can stream.
#[derive(Clone, Debug)]
pub struct Upstream {
    /// The name of a member, or `HOST:PORT`.
    pub name: String,
    connector: Connector,
}

impl Upstream {
    /// Returns a connection string that needs neither the environment nor the files of this process for its hosts and its password.
    pub fn resolve(text: &str) -> Result<String, ConnInfoError> {
        let info = ConnInfo::parse(text, &Environment::of_process())?;
        let mut parameters = ConnInfo::parameters_of(&info.to_libpq_string("pgfo"))?;
        parameters.retain(|key, _| {
            !["target_session_attrs", "load_balance_hosts", "application_name", "passfile"].contains(&&**key)
        });
        if let Some(host) = info.hosts().first() {
            let password = info.in_database("replication").password_for(host)?;
            parameters.extend(password.map(|password| ("password".to_owned(), password)));
        }
        Ok(ConnInfo::of_parameters(parameters))
    }

    /// Returns each server of a connection string.
    pub fn all(text: &str) -> Result<Vec<Self>, ConnInfoError> {
        let of_host = |host: &crate::Host| {
            let mut parameters = ConnInfo::parameters_of(text)?;
            parameters.remove("hostaddr");
            parameters.extend(host.address.map(|address| ("hostaddr".to_owned(), address.to_string())));
            parameters
                .extend([("host".to_owned(), host.name.clone()), ("port".to_owned(), host.port.to_string())]);
            Self::new(format!("{}:{}", host.name, host.port), &ConnInfo::of_parameters(parameters))
        };
        ConnInfo::parse(text, &Environment::default())?.hosts().iter().map(of_host).collect()
    }

    /// Returns a member that has the source's data, and therefore the role of the connection string `source`. With `binds`, the member
    /// has to prove its identity.
    pub fn member(
        name: &str,
        (host, port): (&str, u16),
        source: &str,
        binds: bool,
    ) -> Result<Self, ConnInfoError> {
        let mut parameters = ConnInfo::parameters_of(source)?;
        parameters.retain(|key, _| key == "user" || key == "password");
        parameters.extend(binds.then(|| ("channel_binding".to_owned(), "require".to_owned())));
        parameters.extend([("host".to_owned(), host.to_owned()), ("port".to_owned(), port.to_string())]);
        Self::new(name.to_owned(), &ConnInfo::of_parameters(parameters))
    }

    fn new(name: String, text: &str) -> Result<Self, ConnInfoError> {
        Ok(Self { name, connector: Connector::new(ConnInfo::parse(text, &Environment::default())?)? })
    }

    pub fn conninfo(&self) -> &ConnInfo {
        self.connector.conninfo()
    }

    async fn ask<T>(
        &self,
        work: impl AsyncFnOnce(&mut ReplicationLink) -> Result<T, LinkError>,
    ) -> Result<T, LinkError> {
        let mut link = self.connector.open_replication("pgfo", Instant::now() + ANSWER_MAX).await?;
        timeout(ANSWER_MAX, work(&mut link)).await.map_err(|_| LinkError::timed_out(crate::Step::Query))?
    }

    pub async fn identify(&self) -> Result<ServerIdentity, LinkError> {
        self.ask(async |link| link.identify().await).await
    }

    /// Returns the value of a setting.
    pub async fn show(&self, name: &str) -> Result<String, LinkError> {
        self.ask(async |link| Ok(link.row(&format!("SHOW {name}")).await?.concat())).await
    }

    async fn minimums(&self) -> Result<Vec<(&'static str, u64)>, LinkError> {
        self.ask(async |link| {
            let mut found = Vec::new();
            for (name, _) in STANDBY_MINIMUMS {
                found.extend(
                    link.row(&format!("SHOW {name}")).await?.concat().parse().ok().map(|value| (name, value)),
                );
            }
            Ok(found)
        })
        .await
    }

    /// Returns the OID and the location of each tablespace. The server writes a checkpoint first.
    pub async fn tablespaces(&self) -> Result<Vec<(String, String)>, LinkError> {
        let link = self.connector.open_replication("pgfo", Instant::now() + ANSWER_MAX).await?;
        timeout(CHECKPOINT_MAX, link.tablespaces())
            .await
            .map_err(|_| LinkError::timed_out(crate::Step::Query))?
    }

    /// Creates a slot that retains WAL at once, and returns whether it was missing.
    pub async fn create_slot(&self, name: &str) -> Result<bool, LinkError> {
        self.change(&format!("CREATE_REPLICATION_SLOT {name} PHYSICAL RESERVE_WAL"), DUPLICATE_OBJECT).await
    }

    /// Drops a slot, and returns whether it existed. A slot that is in use is an error.
    pub async fn drop_slot(&self, name: &str) -> Result<bool, LinkError> {
        self.change(&format!("DROP_REPLICATION_SLOT {name}"), UNDEFINED_OBJECT).await
    }

    async fn change(&self, command: &str, unneeded: SqlState) -> Result<bool, LinkError> {
        match self.ask(async |link| link.row(command).await).await {
            Err(why) if why.sqlstate() == Some(unneeded) => Ok(false),
            done => done.map(|_| true),
        }
    }

    /// Fails if the server cannot send the WAL from this position on.
    pub async fn try_stream(&self, timeline: Timeline, from: Lsn) -> Result<(), LinkError> {
        self.ask(async |link| {
            let has_more = link.identify().await?.flushed > from;
            link.start(timeline, from).await?;
            if has_more { link.receive(from).await.map(drop) } else { Ok(()) }
        })
        .await
    }
}

/// Asks all servers at the same time.
pub async fn survey(servers: &[Upstream]) -> Vec<Result<ServerIdentity, LinkError>> {
    let asked: Vec<_> =
        servers.iter().cloned().map(|it| tokio::spawn(async move { it.identify().await })).collect();
    let mut answers = Vec::new();
    for answer in asked {
        answers.push(answer.await.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic())));
    }
    answers
}

/// Returns the settings that a standby of this system needs at least as high, if a server answers.
pub async fn minimums(servers: &[Upstream], system_id: u64) -> Option<Vec<(&'static str, u64)>> {
    servers[best(&survey(servers).await, Some(system_id))?.0].minimums().await.ok()
}

/// Returns the index of the server to follow: the one with the newest timeline, then a primary, then the first.
pub fn best(
    answers: &[Result<ServerIdentity, LinkError>],
    system_id: Option<u64>,
) -> Option<(usize, ServerIdentity)> {
    let usable = answers.iter().enumerate().filter_map(|(at, answer)| Some((at, *answer.as_ref().ok()?)));
    usable
        .filter(|(_, server)| system_id.is_none_or(|id| id == server.system_id.0))
        .max_by_key(|(at, server)| (server.timeline, !server.in_recovery, std::cmp::Reverse(*at)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgfo_events::SystemId;

    #[test]
    fn the_newest_timeline_counts_first_and_a_standby_is_enough() {
        let server = |system_id, timeline, in_recovery| {
            Ok(ServerIdentity {
                system_id: SystemId(system_id),
                timeline: Timeline(timeline),
                flushed: Lsn(1),
                in_recovery,
            })
        };
        let chosen = |answers: &[_]| best(answers, Some(7)).map(|(at, _)| at);
        assert_eq!(chosen(&[server(7, 1, true), server(7, 1, true)]), Some(0));
        assert_eq!(chosen(&[server(7, 1, true), server(7, 1, false)]), Some(1));
        assert_eq!(chosen(&[server(7, 1, false), server(7, 2, true), server(8, 3, false)]), Some(1));
        assert_eq!(chosen(&[server(8, 1, false), Err(LinkError::unusable("down"))]), None);
    }

    #[test]
    fn each_server_gets_its_own_port_and_a_member_only_the_login() {
        let text = "host=a,b port=1,2 user=u password='p w' sslmode=disable";
        let all = Upstream::all(text).unwrap();
        assert_eq!(all.iter().map(|it| &*it.name).collect::<Vec<_>>(), ["a:1", "b:2"]);
        let member =
            Upstream::member("node1", ("c", 3), "host=a user=u password=p connect_timeout=9", false).unwrap();
        assert_eq!((member.conninfo().user(), member.conninfo().get("connect_timeout")), ("u", None));
        assert!(slot_name("Node-1.example", "x").starts_with("pgfo_follow_node_1_example_"));
        assert_ne!(slot_name("node1", "x"), slot_name("node1", "y"));
    }
}
