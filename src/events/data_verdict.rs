//! The result of comparing a member's data with the primary's. The core learns nothing else about the comparison.

use crate::prelude::*;
use core::hash::{Hash, Hasher};
use serde::{Deserialize, Serialize};

/// What is known about a member's data (E22). A greater value is worse. The order of the variants is part of the log's format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DataVerdict {
    /// No difference is known: the data was compared and is equal, or the comparison is not supported.
    #[default]
    Unrefuted,
    /// The data was rewound, copied or upgraded, or PostgreSQL has crashed, and the files have not been compared since.
    Unchecked,
    /// A difference is proven.
    Differs,
}

impl DataVerdict {
    pub fn is_unrefuted(&self) -> bool {
        *self == Self::Unrefuted
    }
}

/// The default adds nothing to a hash, so it leaves the digests of decisions unchanged.
impl Hash for DataVerdict {
    fn hash<H: Hasher>(&self, state: &mut H) {
        if !self.is_unrefuted() {
            state.write_u8(*self as u8);
        }
    }
}

impl crate::extension::Field for DataVerdict {
    fn put(&self, out: &mut Vec<u64>) {
        out.push(*self as u64);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        [Self::Unrefuted, Self::Unchecked, Self::Differs].get(usize::try_from(numbers.next()?).ok()?).copied()
    }
}
