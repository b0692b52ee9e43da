//! Extensions are the fields that a type gained after its first release. bincode is positional, so such a field is stored in a
//! list of tagged, length-prefixed values. A release keeps the tags that it does not know, and writes them again unchanged.
//!
//! [`extensions!`](crate::extensions) declares the extension fields of a type. `extensible!` attaches them to a stored type
//! whose first format must remain readable. "Add a field" in `docs/log.md` describes how to use both.

use crate::MemberId;
use crate::prelude::*;
use serde::de::{Error, SeqAccess, Unexpected};
use serde::{Deserialize, Serialize};

/// One encoded field. The value consists of numbers rather than bytes, because the log packs a record number by number.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Extension {
    pub tag: u32,
    pub value: Vec<u64>,
}

/// Encoded fields in ascending order of their tags. A field that has its default value is omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ExtensionList(Vec<Extension>);

/// The error for a list that no release writes. Accepting it would change its bytes when it is written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("extension {tag} is invalid, repeated or out of order")]
pub struct InvalidExtension {
    pub tag: u32,
}

impl ExtensionList {
    /// Adds a field, unless it has its default value.
    pub fn put<T: Field + Default + PartialEq>(&mut self, tag: u32, field: &T) {
        if *field != T::default() {
            let mut value = Vec::new();
            field.put(&mut value);
            self.0.insert(self.0.partition_point(|other| other.tag < tag), Extension { tag, value });
        }
    }

    /// Removes a field and returns it, or returns its default value if the list does not contain it.
    pub fn take<T: Field + Default + PartialEq>(&mut self, tag: u32) -> Result<T, InvalidExtension> {
        let Some(at) = self.0.iter().position(|extension| extension.tag == tag) else {
            return Ok(T::default());
        };
        let mut numbers = self.0.remove(at).value.into_iter();
        let field = T::take(&mut numbers).filter(|field| *field != T::default() && numbers.next().is_none());
        field.ok_or(InvalidExtension { tag })
    }

    /// Checks that the tags are unique and in ascending order.
    pub fn check_order(&self) -> Result<(), InvalidExtension> {
        match self.0.iter().zip(self.0.iter().skip(1)).find(|(one, next)| one.tag >= next.tag) {
            Some((_, next)) => Err(InvalidExtension { tag: next.tag }),
            None => Ok(()),
        }
    }
}

/// A type that an extension can hold. Each value must have exactly one encoding, which consists of at least one number.
pub trait Field: Sized {
    fn put(&self, out: &mut Vec<u64>);

    /// Returns `None` if the numbers do not begin with the encoding of a value.
    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self>;
}

macro_rules! number_fields {
    ($($number:ty),*) => {$(
        impl Field for $number {
            fn put(&self, out: &mut Vec<u64>) {
                out.push(u64::from(*self));
            }

            fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
                Self::try_from(numbers.next()?).ok()
            }
        }
    )*};
}

number_fields!(u8, u32, u64);

impl Field for i64 {
    fn put(&self, out: &mut Vec<u64>) {
        out.push(self.cast_unsigned());
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        numbers.next().map(u64::cast_signed)
    }
}

impl Field for bool {
    fn put(&self, out: &mut Vec<u64>) {
        out.push(u64::from(*self));
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        numbers.next().filter(|number| *number <= 1).map(|number| number == 1)
    }
}

impl<T: Field> Field for Option<T> {
    fn put(&self, out: &mut Vec<u64>) {
        self.is_some().put(out);
        self.iter().for_each(|value| value.put(out));
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        if bool::take(numbers)? { T::take(numbers).map(Some) } else { Some(None) }
    }
}

impl<T: Field> Field for Vec<T> {
    fn put(&self, out: &mut Vec<u64>) {
        out.push(self.len() as u64);
        self.iter().for_each(|item| item.put(out));
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        // The declared length is not trusted: memory is allocated only for the items that follow.
        let mut items = Self::new();
        for _ in 0..numbers.next()? {
            items.push(T::take(numbers)?);
        }
        Some(items)
    }
}

impl Field for String {
    fn put(&self, out: &mut Vec<u64>) {
        self.as_bytes().to_vec().put(out);
    }

    fn take(numbers: &mut impl Iterator<Item = u64>) -> Option<Self> {
        Self::from_utf8(Vec::take(numbers)?).ok()
    }
}

/// Declares a struct of extension fields, each with its tag. The struct is serialized as an [`ExtensionList`]. A tag must never
/// be reused, and its type must never change.
#[macro_export]
macro_rules! extensions {
    ($(#[$doc:meta])* pub struct $name:ident { $($(#[$field_doc:meta])* $tag:literal => $field:ident: $type:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
            /// The fields of later releases.
            pub unknown: $crate::extension::ExtensionList,
        }

        impl $name {
            /// Returns whether every field has its default value.
            pub fn is_empty(&self) -> bool {
                *self == Self::default()
            }
        }

        /// Empty extensions add nothing to a hash, so a new field leaves the digests of existing decisions unchanged.
        impl ::core::hash::Hash for $name {
            fn hash<H: ::core::hash::Hasher>(&self, state: &mut H) {
                if !self.is_empty() {
                    $(::core::hash::Hash::hash(&self.$field, state);)*
                    ::core::hash::Hash::hash(&self.unknown, state);
                }
            }
        }

        impl ::serde::Serialize for $name {
            fn serialize<S: ::serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                let mut list = self.unknown.clone();
                $(list.put($tag, &self.$field);)*
                ::serde::Serialize::serialize(&list, serializer)
            }
        }

        impl<'de> ::serde::Deserialize<'de> for $name {
            fn deserialize<D: ::serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                use ::serde::de::Error;
                let mut list: $crate::extension::ExtensionList = ::serde::Deserialize::deserialize(deserializer)?;
                list.check_order().map_err(D::Error::custom)?;
                Ok(Self { $($field: list.take($tag).map_err(D::Error::custom)?,)* unknown: list })
            }
        }
    };
}

/// The first field of an extensible type. Its encoding has a spare value, the marker, which announces the extended format.
pub(super) trait FirstField: Sized {
    /// Returns the marker.
    fn marker() -> impl Serialize;

    /// Returns whether this value has the same encoding as the marker. Such a value needs the extended format.
    fn is_marker(&self) -> bool;

    /// Reads a value, or returns `None` after reading the marker.
    fn read<'de, A: SeqAccess<'de>>(fields: &mut A) -> Result<Option<Self>, A::Error>;
}

/// No cluster has an empty name.
impl FirstField for String {
    fn marker() -> impl Serialize {
        ""
    }

    fn is_marker(&self) -> bool {
        self.is_empty()
    }

    fn read<'de, A: SeqAccess<'de>>(fields: &mut A) -> Result<Option<Self>, A::Error> {
        Ok(Some(next::<Self, A>(fields)?).filter(|text| !text.is_marker()))
    }
}

/// No edition of a member list gets this far.
impl FirstField for u32 {
    fn marker() -> impl Serialize {
        Self::MAX
    }

    fn is_marker(&self) -> bool {
        *self == Self::MAX
    }

    fn read<'de, A: SeqAccess<'de>>(fields: &mut A) -> Result<Option<Self>, A::Error> {
        Ok(Some(next::<Self, A>(fields)?).filter(|number| !number.is_marker()))
    }
}

/// A cluster has at most 250 members, which are numbered from 0.
const NO_MEMBER: MemberId = MemberId(250);

impl FirstField for MemberId {
    fn marker() -> impl Serialize {
        NO_MEMBER
    }

    fn is_marker(&self) -> bool {
        *self == NO_MEMBER
    }

    fn read<'de, A: SeqAccess<'de>>(fields: &mut A) -> Result<Option<Self>, A::Error> {
        Ok(Some(next::<Self, A>(fields)?).filter(|member| !member.is_marker()))
    }
}

/// bincode begins an option with the byte 0 or 1.
const NO_OPTION: u8 = 2;

impl<T: serde::de::DeserializeOwned> FirstField for Option<T> {
    fn marker() -> impl Serialize {
        NO_OPTION
    }

    fn is_marker(&self) -> bool {
        false
    }

    fn read<'de, A: SeqAccess<'de>>(fields: &mut A) -> Result<Option<Self>, A::Error> {
        match next::<u8, A>(fields)? {
            0 => Ok(Some(None)),
            1 => Ok(Some(Some(next(fields)?))),
            NO_OPTION => Ok(None),
            other => Err(A::Error::invalid_value(Unexpected::Unsigned(other.into()), &"0, 1 or 2")),
        }
    }
}

/// Reads the next field.
pub(super) fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
    fields.next_element()?.ok_or_else(|| A::Error::custom("a field is missing"))
}

/// Implements serialization for a stored struct whose last field is `extensions`. The other fields are listed in their stored
/// order. The struct derives its JSON form with `#[serde(remote = "Self")]`.
///
/// Without extensions, the binary form is the first format, byte for byte. With extensions, it is the marker of
/// [`FirstField`], the first format, and the list of extensions.
macro_rules! extensible {
    ($name:ident { $first:ident: $first_type:ty, $($field:ident),* $(,)? }) => {
        const _: () = {
            use serde::ser::SerializeTuple;
            use $crate::extension::{FirstField, next};

            /// The number of elements in the extended format. bincode does not store it.
            const ELEMENTS: usize = [$(stringify!($field)),*].len() + 3;

            impl serde::Serialize for $name {
                fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                    if serializer.is_human_readable() {
                        return $name::serialize(self, serializer);
                    }
                    let Self { $first, $($field,)* extensions } = self;
                    let is_extended = !extensions.is_empty() || $first.is_marker();
                    let mut out = serializer.serialize_tuple(if is_extended { ELEMENTS } else { ELEMENTS - 2 })?;
                    if is_extended {
                        out.serialize_element(&<$first_type>::marker())?;
                    }
                    out.serialize_element($first)?;
                    $(out.serialize_element($field)?;)*
                    if is_extended {
                        out.serialize_element(extensions)?;
                    }
                    out.end()
                }
            }

            struct Fields;

            impl<'de> serde::de::Visitor<'de> for Fields {
                type Value = $name;

                fn expecting(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.write_str(stringify!($name))
                }

                fn visit_seq<A: serde::de::SeqAccess<'de>>(self, mut fields: A) -> Result<$name, A::Error> {
                    let ($first, is_extended) = match <$first_type>::read(&mut fields)? {
                        Some(first) => (first, false),
                        None => (next(&mut fields)?, true),
                    };
                    Ok($name {
                        $first,
                        $($field: next(&mut fields)?,)*
                        extensions: if is_extended { next(&mut fields)? } else { Default::default() },
                    })
                }
            }

            impl<'de> serde::Deserialize<'de> for $name {
                fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                    if deserializer.is_human_readable() {
                        return $name::deserialize(deserializer);
                    }
                    deserializer.deserialize_tuple(ELEMENTS, Fields)
                }
            }
        };
    };
}

pub(super) use extensible;

#[cfg(test)]
#[allow(unreachable_pub, reason = "`extensions!` declares public structs")]
mod tests;
