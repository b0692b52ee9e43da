//! Delivers the cluster's events to the hooks and to `pgfo events` as they are recorded.

pub(crate) mod feed;
pub(crate) mod serve;

#[cfg(test)]
mod tests;
