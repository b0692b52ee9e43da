//! Describes whether clients and the other members can reach a member, and the switchover that follows if clients cannot (G6).

use super::wording::listed;
use super::{Description, Level, Scene, description};
use pgfo_events::{ClientAccess, MemberId, ReachCheck};
use pgfo_replay::Nanos;

pub(super) fn checked(scene: &Scene<'_>, check: &ReachCheck) -> Description {
    let me = scene.me();
    let (level, text) = match check {
        ReachCheck::Clients(ClientAccess::Unknown) => {
            (Level::Info, format!("{me} has no report about a virtual address"))
        }
        ReachCheck::Clients(ClientAccess::InterfaceDown) => {
            (Level::Warning, format!("the interface of the virtual address on {me} is down or missing"))
        }
        ReachCheck::Clients(ClientAccess::NotReady) => {
            (Level::Info, format!("{me} is not ready to serve the virtual address"))
        }
        ReachCheck::Clients(ClientAccess::Unanswered) => {
            (Level::Warning, format!("{me} got no answer from the primary's virtual address"))
        }
        ReachCheck::Clients(ClientAccess::Ready) => {
            (Level::Info, format!("{me} is ready to serve the virtual address"))
        }
        ReachCheck::Missed(members) if members.is_empty() => {
            (Level::Info, format!("{me} no longer reports an unreachable PostgreSQL instance"))
        }
        ReachCheck::Missed(members) => {
            let names: Vec<&str> = members.iter().map(|member| scene.words.name(*member)).collect();
            (Level::Warning, format!("{me} cannot connect to PostgreSQL on {}", listed(&names)))
        }
    };
    description(level, "reachability checked", text)
}

pub(super) fn switchover_needed(scene: &Scene<'_>, to: MemberId, down_for: Nanos) -> Description {
    let (me, to, seconds) = (scene.me(), scene.words.name(to), down_for.as_millis() / 1_000);
    let text = format!(
        "clients cannot reach the primary {me}, because the interface of its virtual address has been down for {seconds} s; \
         they can reach {to}"
    );
    description(Level::Critical, "switchover needed", text)
}
