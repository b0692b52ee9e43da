//! Prefers a successor in the primary's location, or by the order of `failover.locations`. This member announces a priority in
//! which its location ranks first. The module decides nothing, and WAL positions still take precedence over priorities.

use crate::actors::{GetView, Observer, Sequencer};
use crate::config::Config;
use crate::daemon::settings;
use crate::events::{MemberId, Observation, Settings, preferred};
use actix::Addr;
use std::time::Duration;
use tokio::sync::watch;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Tracks the current primary for as long as the daemon runs.
pub(crate) async fn watch(config: watch::Receiver<Config>, sequencer: Addr<Sequencer>, observer: Observer) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // The watchdog detects a sequencer that has stopped.
        let Ok(view) = sequencer.send(GetView).await else { continue };
        let config = config.borrow().clone();
        let priority = preference(&config, view.primary());
        if view.settings.priority != priority {
            let settings = Box::new(Settings { priority, ..settings::settings(&config) });
            let configuration_digest = settings::digest(&config);
            observer.report(Observation::SettingsChanged { settings, configuration_digest }).await;
        }
    }
}

/// Returns this member's effective priority under the given primary. If all members are in one location, only the configured
/// priority counts.
fn preference(config: &Config, primary: Option<MemberId>) -> u32 {
    let members = config.membership.members();
    let mine = &config.this_member().location;
    let priority = config.failover.priority;
    if members.iter().filter(|m| !m.removed).all(|m| m.location == *mine) {
        return priority;
    }
    let order = &config.failover.locations;
    let rank = if order.is_empty() {
        let leads = primary.and_then(|p| members.get(usize::from(p.0)));
        usize::from(leads.is_some_and(|leads| leads.location == *mine))
    } else {
        order.iter().rev().position(|location| location == mine).map_or(0, |place| place + 1)
    };
    preferred(priority, u32::try_from(rank).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::priority_of;
    use std::path::Path;

    #[test]
    fn the_primarys_location_comes_first_or_the_one_that_is_named() {
        let config = |me: &str, failover: &str| {
            let mut text =
                format!("[cluster]\nname = \"c\"\n[node]\nname = \"{me}\"\n[failover]\n{failover}\n");
            text += "[postgres]\nconninfo = \"host=h\"\ndata_directory = \"/d\"\nbin_directory = \"/b\"\n";
            for (name, location, port) in [("n1", "a", 1), ("n2", "a", 2), ("n3", "b", 3)] {
                text += &format!("[[member]]\nname = \"{name}\"\naddress = \"127.0.0.1:{port}\"\n");
                text += &format!("conninfo = \"host=h\"\nlocation = \"{location}\"\n");
            }
            Config::parse(Path::new("pgfo.toml"), &text).unwrap().0
        };
        let of =
            |me: &str, failover: &str, primary| preference(&config(me, failover), Some(MemberId(primary)));
        assert!(of("n2", "priority = 1", 0) > of("n3", "priority = 1000000", 0));
        assert!(of("n2", "", 2) < of("n3", "", 2));
        let order = "locations = [\"b\", \"a\"]";
        assert!(of("n3", order, 0) > of("n2", order, 0));
        assert_eq!(priority_of(of("n3", order, 0)), 100);
        assert_eq!(of("n2", "priority = 0", 0), 0);
    }
}
