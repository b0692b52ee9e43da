//! The hash of a state. A model checker keeps little else of a state, and hashes millions of them.

// Only for the hasher, whose keys are fixed.
extern crate std;

use std::hash::{DefaultHasher, Hasher};

/// The standard library's hash, which is the same in every process.
///
/// No method is inlined, so the code is optimised with this crate even in tests whose own code is not optimised.
#[derive(Clone, Debug, Default)]
pub struct StateHash(DefaultHasher);

macro_rules! words {
    ($($name:ident $type:ty),*) => {
        $(#[inline(never)]
        fn $name(&mut self, word: $type) {
            self.0.$name(word);
        })*
    };
}

impl Hasher for StateHash {
    #[inline(never)]
    fn finish(&self) -> u64 {
        self.0.finish()
    }

    #[inline(never)]
    fn write(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    words!(write_u8 u8, write_u16 u16, write_u32 u32, write_u64 u64, write_u128 u128, write_usize usize);
    words!(write_i8 i8, write_i16 i16, write_i32 i32, write_i64 i64, write_i128 i128, write_isize isize);
}
