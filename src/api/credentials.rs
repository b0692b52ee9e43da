//! The calls that concern a member's credentials: its key, its certificates and the role's password.

use super::call::{Access, Call};
use pgfo_peer::{Fingerprint, KeyList};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

macro_rules! calls {
    ($($call:ty = $name:literal -> $reply:ty, $access:ident;)*) => {$(
        impl Call for $call {
            const NAME: &'static str = $name;
            const ACCESS: Access = Access::$access;
            type Reply = $reply;
        }
    )*};
}

calls! {
    ExchangeKeys = "exchange-keys" -> ExchangeKeys, Open;
    SetKey = "set-key" -> (), Change;
    InspectCredentials = "inspect-credentials" -> CredentialState, DataMembers;
    CreateKey = "create-key" -> String, Change;
    InstallCertificate = "install-certificate" -> Fingerprint, Change;
    TrustAuthority = "trust-authority" -> (), Change;
    ChangePassword = "change-password" -> u64, Change;
    FetchPassword = "fetch-password" -> Password, Open;
    FetchConsolePasswords = "fetch-console-passwords" -> BTreeMap<String, String>, DataMembers;
    UpdateAccess = "update-access" -> AccessState, DataMembers;
    RestrictRole = "restrict-role" -> Vec<String>, Change;
}

/// What two members tell each other when they connect, and after each change.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExchangeKeys {
    pub keys: KeyList,
    pub password_generation: u64,
}

/// Names a member's key, and retires its previous one.
#[derive(Debug, Serialize, Deserialize)]
pub struct SetKey {
    pub member: String,
    pub key: Fingerprint,
    /// The expiry of an invitation, in seconds since 1970-01-01 UTC.
    pub expires: Option<i64>,
    /// Whether the member is already invited. Its earlier invitations then stay valid until one of them is used.
    pub is_repeated: bool,
}

/// Returns the state of a member's credentials, and changes nothing.
#[derive(Debug, Serialize, Deserialize)]
pub struct InspectCredentials {}

#[derive(Debug, Serialize, Deserialize)]
pub struct CredentialState {
    pub keys: KeyList,
    /// The keys of the trusted authorities.
    pub authorities: Vec<Fingerprint>,
    /// The certificate, its key and the CA file, or why the daemon cannot replace them.
    pub tls_files: Result<Vec<String>, String>,
    /// The password files, or why the daemon cannot change the password.
    pub password_files: Result<Vec<String>, String>,
    /// Increases with each change of the password; 0 if it never changed.
    pub password_generation: u64,
    /// Whether the member records that generation in the database, so that a successor which has missed a change notices it.
    pub records_generation: bool,
    /// Why the last change of the password is not complete on this member.
    pub password_unfinished: Option<String>,
    /// The key of the new authority that the member's administrator has accepted.
    pub accepted_authorities: Vec<Fingerprint>,
}

/// Creates a private key, which never leaves its host, and returns the public key in PEM format.
#[derive(Debug, Serialize, Deserialize)]
pub struct CreateKey {}

/// Installs the certificate of the key that was created last.
#[derive(Debug, Serialize, Deserialize)]
pub struct InstallCertificate {
    pub certificate: String,
}

/// Trusts an authority beside the current ones, or instead of them.
#[derive(Debug, Serialize, Deserialize)]
pub struct TrustAuthority {
    pub certificate: String,
    pub alone: bool,
    /// The certificate with which a trusted authority names this one as its successor.
    pub endorsement: Option<String>,
}

/// Asks the primary to give the role a new random password, and returns its generation.
#[derive(Debug, Serialize, Deserialize)]
pub struct ChangePassword {
    /// The highest generation that any member has.
    pub above: u64,
}

/// Returns the role's password to a member that has an earlier one.
#[derive(Debug, Serialize, Deserialize)]
pub struct FetchPassword {}

/// Returns a data member's passwords for the poolers' consoles, by address.
#[derive(Debug, Serialize, Deserialize)]
pub struct FetchConsolePasswords {}

/// Makes a data member update pgfo's rules in `pg_hba.conf` now, and the primary also pgfo's roles.
#[derive(Debug, Serialize, Deserialize)]
pub struct UpdateAccess {}

#[derive(Debug, Serialize, Deserialize)]
pub struct AccessState {
    /// The members that are admitted. The list is empty without `[access]`.
    pub admitted: Vec<String>,
    /// The networks in pgfo's rules, or `None` if `pg_hba.conf` has no such rules.
    pub networks: Option<Vec<String>>,
    /// The subnets of the member's own address.
    pub subnets: Vec<String>,
    /// The addresses of the current sessions of the members' role that belong to no member.
    pub other_clients: Vec<std::net::IpAddr>,
    /// Whether the daemon logs in to its local instance as a superuser other than the members' role.
    pub has_own_superuser: bool,
}

/// Makes the primary withdraw the privileges that the members' role does not need. Returns the statements, or none if there is
/// nothing to withdraw.
#[derive(Debug, Serialize, Deserialize)]
pub struct RestrictRole {
    pub dry_run: bool,
}

/// It has no `Debug`, so that it cannot be logged.
#[derive(Serialize, Deserialize)]
pub struct Password {
    pub generation: u64,
    pub password: String,
    /// Whether the password is that of the caller's own role as a witness.
    pub is_of_witness: bool,
}
