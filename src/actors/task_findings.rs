//! Collects the findings of background tasks, which are reported with the findings of the readiness checks.

use crate::events::ReadinessFinding;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The current findings of each subject. It is cheap to clone.
#[derive(Clone, Default)]
pub struct TaskFindings(watch::Sender<BTreeMap<String, Vec<ReadinessFinding>>>);

impl TaskFindings {
    /// Replaces the findings about `subject`.
    pub fn set(&self, subject: &str, found: Vec<ReadinessFinding>) {
        self.0.send_if_modified(|all| {
            let is_new = all.get(subject).map_or(&[][..], Vec::as_slice) != found;
            all.insert(subject.to_owned(), found);
            is_new
        });
    }

    pub fn subscribe(&self) -> watch::Receiver<BTreeMap<String, Vec<ReadinessFinding>>> {
        self.0.subscribe()
    }
}
