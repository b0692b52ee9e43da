//! Evaluates quorum commit for the status: the copies of a commit, the members that an election needs, and the faults.

pub(crate) mod commits;
pub(crate) mod election;
pub(crate) mod faults;
pub(crate) mod waiting;
