//! The database roles that the first member of a cluster creates.

use crate::home::Home;
use pgfo_set_up::access::Access;
use pgfo_set_up::instance::Instance;
use pgfo_set_up::role;

/// What is left to do for the roles.
pub(crate) struct Roles {
    major: u32,
    /// Whether the members' role exists.
    pub(super) exists: bool,
    password: Option<String>,
    is_local_role_separate: bool,
    /// The statements that create the superuser for the daemon's local login, unless it exists or `postgres` serves as one.
    pub(super) local_statements: Vec<String>,
}

impl Roles {
    pub(crate) fn inspect(
        home: &Home,
        instance: &Instance,
        major: u32,
        access: &Access,
    ) -> anyhow::Result<Self> {
        let is_superuser =
            |role: &str| instance.ask(&format!("SELECT rolsuper FROM pg_roles WHERE rolname = '{role}'"));
        let local_statements = match access.local_login() {
            Some(role) if is_superuser(role)? == [["t"]] && home.password(role).is_some() => Vec::new(),
            Some(role) => role::local_statements(role, role == role::ROLE || !is_superuser(role)?.is_empty()),
            None => Vec::new(),
        };
        Ok(Self {
            major,
            exists: !is_superuser(role::ROLE)?.is_empty(),
            password: home.password(role::ROLE),
            is_local_role_separate: access.is_local_role_separate,
            local_statements,
        })
    }

    /// Returns whether the members' role exists, and its password is known.
    pub(super) fn has_role(&self) -> bool {
        self.exists && self.password.is_some()
    }

    /// Creates the roles, and writes their passwords.
    pub(crate) fn set_up(&self, home: &Home, instance: &Instance) -> anyhow::Result<()> {
        if self.has_role() && self.local_statements.is_empty() {
            return Ok(());
        }
        let password = self.password.clone().unwrap_or_else(role::new_password);
        let local = self
            .is_local_role_separate
            .then(|| home.password(role::LOCAL_ROLE).unwrap_or_else(role::new_password));
        let mut statements = Vec::new();
        if !self.has_role() {
            statements.extend(role::statements(self.major, self.exists));
            statements.push(role::set_password(role::ROLE, &password));
            statements.extend((!self.exists).then(|| role::mark(role::ROLE)));
        }
        statements.extend(self.local_statements.clone());
        statements.extend(
            local
                .iter()
                .flat_map(|it| [role::set_password(role::LOCAL_ROLE, it), role::mark(role::LOCAL_ROLE)]),
        );
        home.write_passwords(role::ROLE, &password, local.as_deref())?;
        instance.ask(&role::script(&statements).join("\n")).map(drop)
    }
}
