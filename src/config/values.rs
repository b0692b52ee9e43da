//! Parsers for individual values. Each one takes a TOML value and reports any problem with it.
//!
//! A parser must never quote a value that may contain a secret.

use super::command_line::CommandLine;
use super::conninfo::Conninfo;
use super::finding::{ConfigFault, quote};
use super::peer_address::PeerAddress;
use super::preset::Preset;
use super::reader::type_name;
use super::units::{self, ByteCount};
use super::words::{Word, parse_word};
use pgfo_postgres::rejoin::COPY_RATES;
use pgfo_postgres::{ConnInfo, ConnInfoError, expand};
use pgfo_replay::Nanos;
use pgfo_system::text::invisible;
use std::net::SocketAddr;
use std::path::{Component, Path, PathBuf};
use toml::de::{DeInteger, DeValue};

/// Maximum number of heart massages. A higher value is probably a typo.
pub const ATTEMPTS_MAX: u32 = 100;

/// Maximum number of incident files. The limit exists because the whole directory is read at once.
pub const INCIDENTS_MAX: u32 = 100_000;

/// Maximum priority. It allows far more distinct values than there can be members.
pub const PRIORITY_MAX: u32 = 1_000_000;

/// Maximum `replication.standbys`: all members but the primary.
pub const STANDBYS_MAX: u8 = 249;

/// Maximum length of a member name. PostgreSQL identifiers and DNS labels have the same limit.
const NAME_LENGTH_MAX: usize = 63;

/// Patroni's port, which load balancers and monitors expect.
pub const HTTP_PORT: u16 = 8008;

/// The keywords for an address in `pg_hba.conf`.
const NETWORK_WORDS: [&str; 3] = ["all", "samenet", "samehost"];

/// PgBouncer truncates longer names.
const DATABASE_BYTES_MAX: usize = 63;

/// PgBouncer's console accepts values of up to 255 bytes, and a member name has at most 63.
const CONFIG_FILE_BYTES_MAX: usize = 180;

fn any_text<'v>(value: &'v DeValue<'_>, remedy: &str) -> Result<&'v str, ConfigFault> {
    value.as_str().ok_or_else(|| wrong_type("a string", value, remedy))
}

pub(super) fn text<'v>(value: &'v DeValue<'_>, remedy: &str) -> Result<&'v str, ConfigFault> {
    let text = any_text(value, remedy)?;
    // An invisible character is never intended in a name, number or address, and the operator cannot see it.
    match text.chars().find_map(invisible) {
        Some(found) => Err(ConfigFault::new(format!("the value contains {found}"), found.remedy)),
        None => Ok(text),
    }
}

fn wrong_type(expected: &str, value: &DeValue<'_>, remedy: &str) -> ConfigFault {
    ConfigFault::new(format!("expected {expected}, found {}", type_name(value)), remedy)
}

pub(super) fn word<W: Word>(value: &DeValue<'_>) -> Result<W, ConfigFault> {
    let words: Vec<String> = W::WORDS.iter().map(|(word, _)| format!("{word:?}")).collect();
    parse_word(text(value, &format!("write one of {}", words.join(", ")))?)
}

pub(super) fn preset(value: &DeValue<'_>) -> Result<Preset, ConfigFault> {
    Preset::parse(text(value, "write a name or a duration in quotes, such as \"tolerant\" or \"30s\"")?)
}

pub(super) fn duration(value: &DeValue<'_>) -> Result<Nanos, ConfigFault> {
    match value {
        DeValue::Integer(number) => Err(units::bare_number(number.as_str())),
        DeValue::Float(number) => Err(units::bare_number(number.as_str())),
        _ => units::parse_duration(text(value, "write a duration in quotes, such as \"300ms\"")?),
    }
}

/// Reads a duration that may be zero.
pub(super) fn wait(value: &DeValue<'_>) -> Result<Nanos, ConfigFault> {
    let is_zero =
        value.as_str().and_then(|text| humantime::parse_duration(text).ok()).is_some_and(|it| it.is_zero());
    if is_zero { Ok(Nanos(0)) } else { duration(value) }
}

pub(super) fn suspension(value: &DeValue<'_>) -> Result<Nanos, ConfigFault> {
    Some(wait(value)?)
        .filter(|limit| *limit <= pgfo_guard::state::ARM_AHEAD_MAX)
        .ok_or_else(|| ConfigFault::new("a suspension cannot last that long", "write at most \"10m\""))
}

pub(super) fn age(value: &DeValue<'_>) -> Result<Nanos, ConfigFault> {
    match value {
        DeValue::Integer(number) => Err(units::bare_age(number.as_str())),
        DeValue::Float(number) => Err(units::bare_age(number.as_str())),
        _ => units::parse_age(text(value, "write an age in quotes, such as \"30d\"")?),
    }
}

pub(super) fn size(value: &DeValue<'_>) -> Result<ByteCount, ConfigFault> {
    match value {
        DeValue::Integer(number) => Err(units::bare_size(number.as_str())),
        _ => units::parse_size(text(value, "write a size in quotes, such as \"16MB\"")?),
    }
}

pub(super) fn copy_rate(value: &DeValue<'_>) -> Result<ByteCount, ConfigFault> {
    size(value).and_then(valid_copy_rate)
}

pub(super) fn valid_copy_rate(rate: ByteCount) -> Result<ByteCount, ConfigFault> {
    let (least, most) = (ByteCount(*COPY_RATES.start()), ByteCount(*COPY_RATES.end()));
    COPY_RATES.contains(&rate.0).then_some(rate).ok_or_else(|| {
        ConfigFault::new(
            format!("pg_basebackup cannot be limited to {rate} per second"),
            format!("write a size from {least} to {most}"),
        )
    })
}

pub(super) fn background_rate(value: &DeValue<'_>) -> Result<ByteCount, ConfigFault> {
    size(value).and_then(valid_background_rate)
}

pub(super) fn valid_background_rate(rate: ByteCount) -> Result<ByteCount, ConfigFault> {
    const LEAST: ByteCount = ByteCount(32 << 10);
    let too_low = || {
        ConfigFault::new(
            format!("reading at {rate} per second would hardly advance"),
            format!("write at least {LEAST}"),
        )
    };
    (rate.0 >= LEAST.0).then_some(rate).ok_or_else(too_low)
}

pub(super) fn window(value: &DeValue<'_>) -> Result<super::window::Window, ConfigFault> {
    text(value, "write a window in quotes, such as \"02:00-04:00\"")?.parse()
}

pub(super) fn boolean(value: &DeValue<'_>) -> Result<bool, ConfigFault> {
    value.as_bool().ok_or_else(|| wrong_type("a boolean", value, "write true or false, without quotes"))
}

pub(super) fn priority(value: &DeValue<'_>) -> Result<u32, ConfigFault> {
    whole(value, 0, PRIORITY_MAX)
}

pub(super) fn incidents(value: &DeValue<'_>) -> Result<u32, ConfigFault> {
    whole(value, 1, INCIDENTS_MAX)
}

pub(super) fn attempts(value: &DeValue<'_>) -> Result<u32, ConfigFault> {
    whole(value, 1, ATTEMPTS_MAX)
}

pub(super) fn standbys(value: &DeValue<'_>) -> Result<u8, ConfigFault> {
    whole(value, 1, u32::from(STANDBYS_MAX)).map(|count| u8::try_from(count).unwrap_or(STANDBYS_MAX))
}

fn whole(value: &DeValue<'_>, min: u32, max: u32) -> Result<u32, ConfigFault> {
    let remedy = format!("write a whole number from {min} to {max}, without quotes");
    let number = value.as_integer().ok_or_else(|| wrong_type("an integer", value, &remedy))?;
    let parse = |number: &DeInteger<'_>| u32::from_str_radix(number.as_str(), number.radix()).ok();
    parse(number)
        .filter(|parsed| (min..=max).contains(parsed))
        .ok_or_else(|| ConfigFault::new(format!("{number} is out of range"), remedy))
}

/// Parses a name that is valid in a file name, a certificate, `application_name` and `synchronous_standby_names`.
pub(super) fn name(value: &DeValue<'_>) -> Result<String, ConfigFault> {
    let remedy = format!(
        "use 1 to {NAME_LENGTH_MAX} characters from a-z, A-Z, 0-9, \"-\", \"_\" and \".\", beginning with a letter or digit"
    );
    let name = text(value, &remedy)?;
    if is_name(name) {
        Ok(name.to_owned())
    } else {
        Err(ConfigFault::new(format!("{} is not a valid name", quote(name)), remedy))
    }
}

/// Returns whether `name` is a valid name for a member or a cluster.
pub fn is_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    let begins_well = name.starts_with(|c: char| c.is_ascii_alphanumeric());
    begins_well && name.len() <= NAME_LENGTH_MAX && name.chars().all(allowed)
}

/// Parses a list of member locations.
pub(super) fn locations(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "write a list of member locations in order of preference, such as [\"a\", \"b\"]";
    let refused = |name: &str| (!is_name(name)).then_some("is not a valid location");
    list(value, "locations", remedy, refused)
}

pub(super) fn member_names(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "write a list of members, such as [\"witness1\"]";
    list(value, "names", remedy, |name| (!is_name(name)).then_some("is not a valid name"))
}

pub(super) fn networks(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "write a list of networks, such as [\"10.0.0.0/24\", \"samenet\"]";
    list_with_words(value, "networks", &NETWORK_WORDS, remedy, |network| {
        (!is_network(network)).then_some("is not a network")
    })
}

/// Returns whether a text names a network in `pg_hba.conf`, without depending on DNS.
pub fn is_network(network: &str) -> bool {
    let (ip, bits) = network.split_once('/').unwrap_or((network, ""));
    let bits_max = ip.parse::<std::net::IpAddr>().map(|ip| if ip.is_ipv4() { 32 } else { 128 });
    bits_max.is_ok_and(|most| bits.parse::<u8>().is_ok_and(|bits| bits <= most))
        || NETWORK_WORDS.contains(&network)
}

/// Parses a list of unique strings. `refused` returns the reason if a string is not allowed.
pub(super) fn list(
    value: &DeValue<'_>,
    what: &str,
    remedy: &str,
    refused: impl Fn(&str) -> Option<&'static str>,
) -> Result<Vec<String>, ConfigFault> {
    list_with_words(value, what, &[], remedy, refused)
}

/// Like [`list`]. The keywords in `words` may be written in any letter case, and are returned as `words` has them.
pub(super) fn list_with_words(
    value: &DeValue<'_>,
    what: &str,
    words: &[&str],
    remedy: &str,
    refused: impl Fn(&str) -> Option<&'static str>,
) -> Result<Vec<String>, ConfigFault> {
    let wrong = |found: &DeValue<'_>| wrong_type(&format!("a list of {what}"), found, remedy);
    let mut names: Vec<String> = Vec::new();
    for one in value.as_array().ok_or_else(|| wrong(value))? {
        let name = one.get_ref().as_str().ok_or_else(|| wrong(one.get_ref()))?;
        let name = words.iter().copied().find(|word| word.eq_ignore_ascii_case(name)).unwrap_or(name);
        if let Some(why) = refused(name) {
            return Err(ConfigFault::new(format!("{} {why}", quote(name)), remedy));
        }
        if names.iter().any(|other| other == name) {
            return Err(ConfigFault::new(format!("{} is listed twice", quote(name)), remedy));
        }
        names.push(name.to_owned());
    }
    Ok(names)
}

/// Parses an absolute path and normalizes it.
pub(super) fn path(value: &DeValue<'_>) -> Result<PathBuf, ConfigFault> {
    let remedy = "write a path that begins with \"/\"";
    let text = any_text(value, remedy)?;
    let written = Path::new(text);
    if !written.is_absolute() {
        return Err(ConfigFault::new(format!("{} is a relative path", quote(text)), remedy));
    }
    if written.components().any(|part| part == Component::ParentDir) {
        let remedy = "write the path without \"..\"";
        return Err(ConfigFault::new(format!("{} contains \"..\"", quote(text)), remedy));
    }
    Ok(written.components().collect())
}

pub(super) fn command(value: &DeValue<'_>) -> Result<CommandLine, ConfigFault> {
    let remedy = "write a shell command, or omit the key";
    let command = any_text(value, remedy)?;
    if command.trim().is_empty() {
        return Err(ConfigFault::new("the command is empty", remedy));
    }
    Ok(CommandLine::new(command))
}

pub(super) fn copy_command(value: &DeValue<'_>) -> Result<CommandLine, ConfigFault> {
    let fault =
        || ConfigFault::new("the command lacks %d", "write %d where the command takes the directory to fill");
    Some(command(value)?).filter(|line| line.expose().contains("%d")).ok_or_else(fault)
}

pub(super) fn conninfo(value: &DeValue<'_>) -> Result<Conninfo, ConfigFault> {
    let remedy =
        "write a libpq connection string, such as \"host=10.0.0.1 port=5432 dbname=postgres user=pgfo\"";
    // Connection strings have their own rules for invisible characters, because a password may contain them.
    let text = any_text(value, remedy)?;
    let conninfo = Conninfo::new(text).map_err(|error| ConfigFault::new(error.to_string(), remedy))?;
    ConnInfo::check(text).map_err(|error| ConfigFault::new(error.to_string(), error.remedy()))?;
    Ok(conninfo)
}

pub(super) fn listen(value: &DeValue<'_>) -> Result<SocketAddr, ConfigFault> {
    let remedy = "write IP:port, such as \"0.0.0.0:7654\" for all of this host's addresses, or \"[::]:7654\"";
    let address = text(value, remedy)?;
    let parsed = address.parse().ok().filter(|address: &SocketAddr| address.port() > 0);
    parsed
        .ok_or_else(|| ConfigFault::new(format!("{} is not a valid listen address", quote(address)), remedy))
}

pub(super) fn address(value: &DeValue<'_>) -> Result<PeerAddress, ConfigFault> {
    let remedy = "write host:port, such as \"10.0.0.1:7654\", \"db1.example.com:7654\" or \"[::1]:7654\"";
    let address = text(value, remedy)?;
    PeerAddress::parse(address).map_err(|why| ConfigFault::new(format!("{} {why}", quote(address)), remedy))
}

pub(super) fn http_listen(value: &DeValue<'_>) -> Result<super::listen::Listen, ConfigFault> {
    let port = value.as_integer().map(ToString::to_string).or_else(|| value.as_str().map(str::to_owned));
    let parsed = port.and_then(|text| text.parse().ok());
    parsed.map_or_else(|| listen(value).map(super::listen::Listen::Address).map_err(with_port), Ok)
}

pub(super) fn http_address(value: &DeValue<'_>) -> Result<PeerAddress, ConfigFault> {
    address(value).map_err(with_port)
}

/// Replaces the daemon's port in the examples of a remedy.
fn with_port(fault: ConfigFault) -> ConfigFault {
    ConfigFault { remedy: fault.remedy.replace("7654", &HTTP_PORT.to_string()), ..fault }
}

pub(super) fn patterns(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "write a list of names or patterns, such as [\"shared_buffers\", \"log_*\"]";
    let is_odd = |c: char| c.is_control() || c == ',';
    list(value, "names", remedy, |name| {
        (name.is_empty() || name.trim() != name || name.contains(is_odd)).then_some("is not a valid name")
    })
}

pub(super) fn slot_names(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy =
        "write names of lower-case letters, digits and underscores, such as [\"debezium\", \"cdc_*\"]";
    let is_valid = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_' | b'*');
    list(value, "names", remedy, |name| {
        (name.is_empty() || !name.bytes().all(is_valid)).then_some("is not the name of a slot")
    })
}

pub(super) fn permanent_slots(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "write names of lower-case letters, digits and underscores, such as [\"barman\"]";
    list(value, "names", remedy, |name| match pgfo_postgres::valid_slot_name(name) == Some(name) {
        true => name.starts_with("pgfo_").then_some("begins like the slots of the members"),
        false => Some("is not the name of a slot"),
    })
}

pub(super) fn pooler_conninfo(value: &DeValue<'_>) -> Result<Conninfo, ConfigFault> {
    let conninfo = conninfo(value)?;
    // The server is arbitrary: this only checks that the string does not specify a server itself.
    match ConnInfo::at(conninfo.expose(), "localhost", 1, "x") {
        Ok(_) => Ok(conninfo),
        Err(ConnInfoError::Unsupported { key, .. }) => Err(ConfigFault::new(
            format!("connection parameter \"{key}\" is not allowed here"),
            "remove it: the address key specifies the console's host and port",
        )),
        Err(error) => Err(ConfigFault::new(error.to_string(), error.remedy())),
    }
}

pub(super) fn pooler_file(value: &DeValue<'_>) -> Result<PathBuf, ConfigFault> {
    let remedy = "use a path such as \"/etc/pgbouncer/pgfo/%a.ini\", where %a is replaced with the name of the primary";
    let path = path(value)?;
    let text = path.to_string_lossy();
    let of = |member: &str| expand(&text, &[('a', member)]).map_err(|error| error.to_string());
    let problem = match (of("a"), of("b")) {
        (Err(error), _) | (_, Err(error)) => error,
        (Ok(one), Ok(other)) if one == other => "the path is the same for every member".to_owned(),
        _ if text.len() > CONFIG_FILE_BYTES_MAX => format!("a path of {} bytes is too long", text.len()),
        _ if text.contains(char::is_control) => "the path contains a control character".to_owned(),
        _ if Path::new(&*text).file_name().is_none() => "the path has no file name".to_owned(),
        _ => return Ok(path),
    };
    Err(ConfigFault::new(problem, remedy))
}

pub(super) fn pooler_databases(value: &DeValue<'_>) -> Result<Vec<String>, ConfigFault> {
    let remedy = "use a list of names, such as [\"app\"], or omit the key to select all databases";
    let refused = |name: &str| {
        let is_name =
            !name.is_empty() && name.len() <= DATABASE_BYTES_MAX && !name.contains(char::is_control);
        (!is_name || name == pgfo_postgres::pooler::CONSOLE).then_some("is not a valid pooler database")
    };
    let names = list(value, "names", remedy, refused)?;
    if names.is_empty() {
        return Err(ConfigFault::new("the list is empty", remedy));
    }
    Ok(names)
}
