//! Connections to PostgreSQL, their TLS and passwords, and the outcomes of what is sent over them.

pub(crate) mod answer;
pub(crate) mod certificates;
pub(crate) mod link;
pub(crate) mod outcome;
pub(crate) mod passwords;
pub(crate) mod scram_only;
pub(crate) mod sql;
pub(crate) mod tls;
