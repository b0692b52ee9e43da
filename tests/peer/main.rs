//! Links between members.

mod peer_clones;
mod peer_control;
mod peer_keys;
mod peer_link;
mod peer_support;
mod peer_tls;
