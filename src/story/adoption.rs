//! Describes forced adoptions (O1, O2).

use super::{Description, Level, Scene, description, grouped};
use pgfo_events::{MemberId, NoAdoption, Settings, Term};

/// Returns why this member cannot be adopted by force.
pub fn no_adoption(settings: &Settings, why: NoAdoption) -> String {
    let me = settings.name(settings.me);
    match why {
        NoAdoption::NoPostgres => format!("{me} is a witness, or was removed from the cluster"),
        NoAdoption::DaemonImpaired => format!("{me} cannot write its event log, or a role is quarantined"),
        NoAdoption::Unidentified => {
            format!("{me} cannot verify that the PostgreSQL it connects to runs in data_directory")
        }
        NoAdoption::PrimaryLives { member } => format!("{} runs a primary", settings.name(member)),
        NoAdoption::Duplicate => format!("another process runs under the name {me}, so this host is a clone"),
        NoAdoption::QuorumReachable => format!("{me} reaches a quorum of the voters"),
        NoAdoption::NoQuorum => format!("{me} does not reach a quorum of the voters"),
        NoAdoption::LogsUnregistered { unreachable } => format!(
            "too few event logs are registered, and {} is unreachable and may know a newer primary",
            settings.name(unreachable)
        ),
        NoAdoption::MayLoseCommits => format!("{me} may lack acknowledged commits"),
        NoAdoption::TooEarly => "the previous primary may still hold a valid lease".to_owned(),
        NoAdoption::PostgresNotReady => {
            format!("PostgreSQL on {me} does not answer, or has not finished replaying its WAL")
        }
        NoAdoption::DataChanged => {
            format!("the data of {me} has another system identifier or history than the cluster")
        }
    }
}

pub(super) fn requested(scene: &Scene<'_>, others_gone: bool, replace_history: bool) -> Description {
    let gone = others_gone.then_some("that the other members are lost permanently");
    let replaces = replace_history.then_some("that its data replaces the cluster's history");
    let declared: Vec<&str> = gone.into_iter().chain(replaces).collect();
    let text = format!("the operator declared on {} {}", scene.me(), declared.join(", and "));
    description(Level::Warning, "operator request", text)
}

pub(super) fn others_gone(
    scene: &Scene<'_>,
    removed: &[MemberId],
    above: Term,
    missing_bytes: Option<u64>,
) -> Description {
    let missing = missing_bytes.map_or_else(String::new, |bytes| {
        format!("; it lacks {} bytes of the last known position of the primary", grouped(bytes))
    });
    let text = format!(
        "{} removes {} without a quorum, because the operator declared that the others are gone, and continues above term \
         {above}{missing}",
        scene.me(),
        scene.words.names(removed)
    );
    description(Level::Warning, "others declared gone", text)
}

pub(super) fn refused(scene: &Scene<'_>, why: NoAdoption) -> Description {
    let text = format!("{} refuses the forced adoption: {}", scene.me(), scene.words.no_adoption(why));
    description(Level::Warning, "adoption refused", text)
}
