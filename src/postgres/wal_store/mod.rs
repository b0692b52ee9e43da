//! A witness's WAL store on disk (Q9), and the import of its WAL into a standby.

mod aside;
mod files;
mod import;
mod layout;
mod records;
#[cfg(test)]
mod tests;

pub use aside::SetAside;
pub use files::{StoreError, WalFiles};
pub use import::{ImportStart, WalImport};
pub use layout::{TimelineSpan, WalLayout};
