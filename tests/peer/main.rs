//! Links between members, the control socket and the HTTP server.

mod http_server;
mod peer_clones;
mod peer_control;
mod peer_keys;
mod peer_link;
mod peer_support;
mod peer_tls;
