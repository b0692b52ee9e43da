//! The enumerated settings: keys whose value is one of a fixed set of words.

use super::finding::{ConfigFault, quote};
use pgfo_system::text::closest;
use serde::{Deserialize, Serialize};

/// A value that is written as one of a few words.
pub(super) trait Word: Copy + Sized + PartialEq + 'static {
    /// The words and their values, in the order in which messages list them.
    const WORDS: &'static [(&'static str, Self)];
}

pub(super) fn word_of<W: Word>(value: W) -> &'static str {
    W::WORDS.iter().find(|(_, meaning)| *meaning == value).map_or("", |(word, _)| word)
}

/// Reads a word in any letter case.
pub(super) fn parse_word<W: Word>(text: &str) -> Result<W, ConfigFault> {
    if let Some((_, meaning)) = W::WORDS.iter().find(|(word, _)| word.eq_ignore_ascii_case(text)) {
        return Ok(*meaning);
    }
    let words: Vec<&str> = W::WORDS.iter().map(|(word, _)| *word).collect();
    let all = words.iter().map(|word| format!("{word:?}")).collect::<Vec<_>>().join(", ");
    let remedy = match closest(text, words) {
        Some(word) => format!("did you mean {word:?}? Valid values: {all}"),
        None => format!("write one of {all}"),
    };
    Err(ConfigFault::new(format!("{} is not valid for this key", quote(text)), remedy))
}

/// Defines enumerated settings: each variant and the word that represents it.
macro_rules! words {
    ($($(#[$about:meta])* $name:ident { $($(#[$doc:meta])* $meaning:ident = $word:literal,)+ })+) => {$(
        $(#[$about])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$doc])* $meaning,)+
        }

        impl Word for $name {
            const WORDS: &'static [(&'static str, Self)] = &[$(($word, Self::$meaning)),+];
        }
    )+};
}

words! {
    /// Whether this member runs for election automatically.
    FailoverMode {
        /// The member runs for election as soon as the rules allow.
        Automatic = "automatic",
        /// The member votes and follows, but runs for election only on an operator's command.
        Manual = "manual",
    }

    /// The action that is allowed on data that is not in the new primary's history.
    RejoinMode {
        /// The data is rewound. If that is not possible, a base backup replaces it, and the old data is kept next to the new
        /// data. Both need a verdict about the member's own commits (R4).
        Rewind = "rewind",
        /// Like `Rewind`, but a base backup needs no verdict.
        Rebuild = "rebuild",
        /// Nothing happens until an operator runs `pgfo rejoin`, which rewinds the data.
        Manual = "manual",
    }

    /// The part of the discarded data that a rejoin preserves.
    Keep {
        /// The WAL after the fork point.
        Wal = "wal",
        /// The WAL and a copy of all data, which PostgreSQL can open.
        Copy = "copy",
    }

    /// Which process stops PostgreSQL when the lease expires (L6, L10).
    FencingMode {
        /// A separate process, which fences regardless of the daemon's state.
        Guard = "guard",
        /// The daemon itself. If the daemon dies, nothing fences PostgreSQL.
        Daemon = "daemon",
        /// No fencing. There is no lease and no seal, so split brain is possible.
        Off = "off",
    }

    /// The minimum severity written to the text log.
    LogLevel {
        /// A failure that needs the operator's attention.
        Error = "error",
        Warning = "warning",
        /// Events that an operator wants to review later.
        Info = "info",
        /// Details for developers.
        Debug = "debug",
    }

    /// The format of the text log.
    LogFormat {
        Terminal = "terminal",
        /// One JSON object per line.
        Json = "json",
    }

    /// Whether a member runs PostgreSQL.
    MemberRole {
        Data = "data",
        /// The member runs only the daemon. It votes, and can never be promoted.
        Witness = "witness",
    }
}

words! {
    /// The durability of an acknowledged commit.
    #[derive(PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    ReplicationMode {
        /// The commit is durable on the primary. A failover may lose the latest commits, and reports an upper bound in bytes.
        Asynchronous = "asynchronous",
        /// The commit is durable on the primary and on standbys, and no election promotes a member that may lack it.
        Quorum = "quorum",
    }

    /// What happens in quorum mode if too few standbys are left (Q7).
    #[derive(PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    ReplicationPolicy {
        /// The primary requires fewer confirmations.
        Available = "available",
        /// Commits wait.
        Strict = "strict",
    }

    /// Where the confirmations of a commit come from (Q15).
    #[derive(Default, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    Confirm {
        #[default]
        Any = "any",
        OtherLocation = "other-location",
    }
}

impl Confirm {
    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde requires a reference")]
    pub fn is_any(&self) -> bool {
        *self == Self::Any
    }
}

/// Lets commands read and print these settings as the file has them.
macro_rules! command_words {
    ($($name:ident),+) => {$(
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(word_of(*self))
            }
        }

        impl std::str::FromStr for $name {
            type Err = String;

            fn from_str(text: &str) -> Result<Self, String> {
                parse_word(text).map_err(|fault| fault.remedy)
            }
        }
    )+};
}

command_words!(Confirm, ReplicationMode, ReplicationPolicy);

#[cfg(test)]
mod tests {
    use crate::Config;

    #[test]
    fn the_case_of_a_keyword_is_ignored() {
        let text = "log = { level = 'DEBUG', format = 'JSON' }\nfailover.mode = 'Manual'\nfencing.mode = 'Daemon'\n\
                    rejoin = { mode = 'REBUILD', keep = 'Copy' }\ntiming.preset = 'Tolerant'\naccess.networks = ['SameNet']\n\
                    replication = { mode = 'QUORUM', policy = 'Strict' }\n\
                    hooks = { repmgr = 'x', repmgr_events = ['STANDBY_PROMOTE'] }";
        let effective = |text: &str| Config::example("a:1", "b:1", text).effective();
        assert_eq!(effective(text), effective(&text.to_ascii_lowercase()));
    }
}
