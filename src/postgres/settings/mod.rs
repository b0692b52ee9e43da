//! Changes PostgreSQL's settings and the members' password at the operator's request.

pub(crate) mod editor;
pub mod included;
pub(crate) mod role_password;
