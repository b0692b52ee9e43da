//! The result of comparing a member's data with the primary's. The core learns nothing else about the comparison.

use crate::prelude::*;
use serde::{Deserialize, Serialize};

/// What is known about a member's data (E5). A greater value is worse. The order of the variants is part of the log's format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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

impl crate::extension::Field for DataVerdict {
    fn put(&self, out: &mut Vec<u64>) {
        out.push(*self as u64);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        [Self::Unrefuted, Self::Unchecked, Self::Differs].get(usize::try_from(numbers.next()?).ok()?).copied()
    }
}
