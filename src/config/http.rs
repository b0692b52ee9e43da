//! `[http]`: the read-only HTTP server for health checks, metrics and pages.

use super::reader::Section;
use super::values;
use std::net::SocketAddr;

/// `[http]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Http {
    /// `listen`: the address of the server. Without it, there is no server.
    pub listen: SocketAddr,
}

pub(super) fn read(mut section: Section<'_, '_>) -> Option<Http> {
    Some(Http { listen: section.optional("listen", values::listen)? })
}
