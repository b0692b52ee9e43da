//! The form of the table in `keys.rs`: what a row says about its key, and the macro that turns the rows into code.

use super::reader::{Parse, Section};
use super::shown::Toml;
use pgfo_replay::Nanos;
use toml::de::DeValue;

/// One configuration key.
#[derive(Debug)]
pub struct Key {
    /// The section and the name, such as `lease.duration`.
    pub path: &'static str,
    pub unset: Unset,
    pub applies: Applies,
    pub scope: Scope,
    pub origin: Origin,
    pub holds: Holds,
    pub sent: Sent,
    /// The description in the manual, as Markdown.
    pub description: &'static str,
}

/// What applies if the file does not set a key. `resolve.rs` and `layers.rs` adjust the defaults that depend on another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unset {
    /// `required`: a section without the key is an error. A type without `Default` needs a placeholder in parentheses.
    Required,
    /// `none`: the key has no value, or an empty list.
    None,
    /// `default(VALUE)`: the key has this TOML value.
    Default(&'static str),
    /// `implicit(VALUE)`: the key has this TOML value, which the effective text leaves out. Use it for a new key, so that a file
    /// without the key keeps its digest, and earlier releases can read the recorded text. Write the value in its canonical form.
    Implicit(&'static str),
    /// `presets(DEFAULT, FAST, TOLERANT)`: the key has the TOML value of the timing preset.
    Presets([&'static str; 3]),
}

/// When a changed key takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Applies {
    Live,
    /// The change takes effect only when the daemon restarts.
    NeedsRestart,
    /// The change requires stopping the daemons of all members before starting any of them again, because members with
    /// different values reject each other.
    NeedsAllStopped,
}

/// Whether a key is cluster-wide. `pgfo join` and `pgfo config sync` copy the cluster-wide keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The key is not copied from another member's file.
    Own,
    /// The key is cluster-wide, but a member may have another value on purpose.
    Copied,
    /// The key is cluster-wide, and a difference between data members is reported.
    DataMembers,
    /// The key is cluster-wide, and a difference between any members is reported, including witnesses.
    AllMembers,
}

/// Where the value of a key may come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// `pgfo set` refuses the key.
    FileOnly,
    /// `pgfo set` can also set the key for the whole cluster. `Config::apply_settings` must take over its section.
    Settable,
}

/// What the value of a key can contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holds {
    Plain,
    /// The value can contain a password.
    Secret,
    /// pgfo runs the value, which can also contain a password.
    Command,
    /// The value decides how or when a command runs.
    CommandOption,
}

impl Holds {
    /// Returns whether a file with such a value must not be readable by all users.
    pub const fn may_be_secret(self) -> bool {
        matches!(self, Self::Secret | Self::Command)
    }

    /// Returns whether a member takes such a value from `pgfo set` only with `config.accept_changes`.
    pub const fn needs_consent(self) -> bool {
        matches!(self, Self::Command | Self::CommandOption)
    }
}

/// Whether a witness receives a key from other members (K5). A key that may be secret does not compile with `ToWitness`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    ToWitness,
    NotToWitness,
}

impl Key {
    pub fn section(&self) -> &'static str {
        self.path.split_once('.').unwrap_or_default().0
    }

    pub fn name(&self) -> &'static str {
        self.path.split_once('.').unwrap_or_default().1
    }
}

/// The struct of one section.
pub(super) trait Table {
    const KEYS: &'static [Key];

    /// Reads every key of the section, and applies the defaults.
    fn read(section: &mut Section<'_, '_>) -> Self;

    /// Returns the keys that have a value.
    fn values(&self) -> impl Iterator<Item = (&'static Key, Toml)>;

    /// Returns the paths and fields of the keys that a preset gives a value.
    fn times(&mut self) -> impl Iterator<Item = (&'static str, &mut Nanos)>;
}

/// Parses a TOML value that is written in the table. The tests of the manual parse all of them.
pub(super) fn literal<T>(text: &str, parse: Parse<T>) -> T {
    let value = DeValue::parse(text).ok().and_then(|value| parse(value.get_ref()).ok());
    value.unwrap_or_else(|| panic!("the table of keys has the invalid value {text}"))
}

/// Defines the struct of each section and its [`Table`]. The fields after `and` are not keys, and begin with their `Default`.
macro_rules! table {
    ($(
        $(#[$attribute:meta])*
        [$section:ident] $name:ident {$(
            $(#[doc = $description:literal])+
            $key:ident $(#[$stored:meta])?: $type:ty = $unset:ident $(($($value:literal),+))?,
            $parse:path $(=> $show:path)?, $applies:ident, $scope:ident, $origin:ident, $holds:ident, $sent:ident;
        )+}
        $(and {$($(#[$about:meta])* $field:ident: $field_type:ty,)+})?
    )+) => {$(
        $(#[$attribute])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct $name {
            $($(#[doc = $description])+ $(#[$stored])? pub $key: $type,)+
            $($($(#[$about])* pub $field: $field_type,)+)?
        }

        $(const _: () = assert!(
            !Holds::$holds.may_be_secret() || matches!(Sent::$sent, Sent::NotToWitness),
            "a witness must not receive a secret"
        );)+

        impl Table for $name {
            const KEYS: &'static [Key] = &[$(Key {
                path: table!(@path $section $key),
                unset: table!(@unset $unset $($(stringify!($value)),+)?),
                applies: Applies::$applies,
                scope: Scope::$scope,
                origin: Origin::$origin,
                holds: Holds::$holds,
                sent: Sent::$sent,
                description: concat!($($description),+).trim_ascii_start(),
            }),+];

            fn read(section: &mut Section<'_, '_>) -> Self {
                Self {
                    $($key: table!(@read section, stringify!($key), $parse, $unset $($(stringify!($value)),+)?),)+
                    $($($field: Default::default(),)+)?
                }
            }

            fn values(&self) -> impl Iterator<Item = (&'static Key, Toml)> {
                let values = [$(table!(@show self.$key $(, $show)?)),+];
                Self::KEYS.iter().zip(values).filter_map(|(key, value)| Some((key, value?)))
            }

            fn times(&mut self) -> impl Iterator<Item = (&'static str, &mut Nanos)> {
                [$(table!(@time $unset table!(@path $section $key), self.$key)),+].into_iter().flatten()
            }
        }
    )+};

    (@path $section:ident $key:ident) => { concat!(stringify!($section), ".", stringify!($key)) };

    (@unset required $($placeholder:expr)?) => { Unset::Required };
    (@unset none) => { Unset::None };
    (@unset default $value:expr) => { Unset::Default($value) };
    (@unset implicit $value:expr) => { Unset::Implicit($value) };
    (@unset presets $($value:expr),+) => { Unset::Presets([$($value),+]) };

    (@read $from:ident, $key:expr, $parse:path, required) => { $from.required($key, $parse).unwrap_or_default() };
    (@read $from:ident, $key:expr, $parse:path, required $placeholder:expr) => {
        $from.required($key, $parse).unwrap_or_else(|| literal($placeholder, $parse))
    };
    (@read $from:ident, $key:expr, $parse:path, none) => { $from.or_empty($key, $parse) };
    (@read $from:ident, $key:expr, $parse:path, $unset:ident $default:expr $(, $other_preset:expr)*) => {
        $from.optional($key, $parse).unwrap_or_else(|| literal($default, $parse))
    };

    (@show $field:expr) => { $field.toml() };
    (@show $field:expr, $show:path) => { Some($show($field)) };

    (@time presets $path:expr, $field:expr) => { Some(($path, &mut $field)) };
    (@time $unset:ident $path:expr, $field:expr) => { None };
}

pub(super) use table;
