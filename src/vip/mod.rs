//! The virtual IP address that follows the lease.
