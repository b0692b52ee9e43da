//! Changes PostgreSQL's settings and the members' password at the operator's request.

pub(crate) mod editor;
pub(crate) mod role_password;
