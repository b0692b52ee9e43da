//! Writes the value of a key as canonical TOML, with its secrets masked.

use super::command_line::CommandLine;
use super::conninfo::Conninfo;
use super::hook_command::HookCommand;
use super::peer_address::PeerAddress;
use super::preset::Preset;
use super::tags::{Tags, tags_table};
use super::units::{ByteCount, age_text, duration_text};
use super::vip::VipAddress;
use super::words::{Word, word_of};
use pgfo_replay::Nanos;
use std::net::SocketAddr;
use std::path::PathBuf;

/// A value as TOML.
pub(super) struct Toml {
    /// The value with secrets masked.
    pub(super) shown: String,
    /// The unmasked value. It is only compared, never displayed.
    pub(super) compared: String,
}

impl Toml {
    fn plain(value: impl Into<toml::Value>) -> Self {
        let shown = value.into().to_string();
        Self { compared: shown.clone(), shown }
    }

    fn secret(masked: String, exposed: &str) -> Self {
        Self { compared: exposed.to_owned(), ..Self::plain(masked) }
    }

    pub(super) fn age(age: Nanos) -> Self {
        Self::plain(age_text(age))
    }
}

/// The type of a key.
pub(super) trait Shown {
    /// Returns `None` if there is no value, or an empty list.
    fn toml(&self) -> Option<Toml>;
}

macro_rules! shown {
    ($($($type:ty),+ => |$value:ident| $toml:expr;)+) => {$($(
        impl Shown for $type {
            fn toml(&self) -> Option<Toml> {
                let $value = self;
                $toml
            }
        }
    )+)+};
}

shown! {
    bool, u8, u32 => |value| Some(Toml::plain(*value));
    String => |text| Some(Toml::plain(text.as_str()));
    ByteCount, super::listen::Listen, PeerAddress, Preset, SocketAddr, VipAddress, super::window::Window => |value| Some(Toml::plain(value.to_string()));
    Nanos => |duration| Some(Toml::plain(duration_text(*duration)));
    PathBuf => |path| Some(Toml::plain(&*path.to_string_lossy()));
    CommandLine, Conninfo => |value| Some(Toml::secret(value.masked(), value.expose()));
    HookCommand => |command| Some(Toml::secret(command.masked(), &command.expose()));
    Vec<String> => |list| (!list.is_empty()).then(|| Toml::plain(list.clone()));
    Tags => |tags| (!tags.is_empty()).then(|| Toml::plain(tags_table(tags)));
}

impl<W: Word> Shown for W {
    fn toml(&self) -> Option<Toml> {
        Some(Toml::plain(word_of(*self)))
    }
}

impl<T: Shown> Shown for Option<T> {
    fn toml(&self) -> Option<Toml> {
        self.as_ref()?.toml()
    }
}
