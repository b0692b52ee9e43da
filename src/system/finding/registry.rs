//! The registry of this member's findings. Every task of the daemon writes to it, and the readiness checks report its contents.

use super::Finding;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The current findings of each producer. It is cheap to clone.
#[derive(Clone, Default)]
pub struct Findings(watch::Sender<BTreeMap<String, Vec<Finding>>>);

impl Findings {
    /// Replaces the findings that were last set under the name `producer`.
    pub fn set(&self, producer: &str, found: Vec<Finding>) {
        self.0.send_if_modified(|all| {
            let is_new = all.get(producer).map_or(&[][..], Vec::as_slice) != found;
            all.insert(producer.to_owned(), found);
            is_new
        });
    }

    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<String, Vec<Finding>>> {
        self.0.subscribe()
    }
}
