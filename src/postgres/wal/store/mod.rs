//! A witness's WAL store on disk (Q9), a data member's `pg_wal`, and the import of WAL from either into a standby.

mod aside;
mod files;
mod hazards;
mod histories;
mod import;
mod joint;
mod layout;
mod local;
mod records;
mod removal;
#[cfg(test)]
mod tests;

pub use aside::SetAside;
pub use files::{StoreError, WalFiles};
pub(crate) use hazards::Hazards;
pub use histories::Histories;
pub use import::{ImportStart, WalImport};
pub use joint::{Continuation, Joint};
pub use layout::{TimelineSpan, WalLayout};
pub(crate) use local::WalExtent;
pub use local::{LocalWal, WalDamage};
pub use records::RecordScanner;
pub use removal::Removal;
