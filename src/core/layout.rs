//! Declares how a part of the state is laid out in a checkpoint, so that the state can be regrouped while its layout stays.

/// Defines a stored struct, and its conversions from and to the live state.
///
/// The struct lists the fields in their stored order. A field with `?` is omitted while it has its default value, and a layout may
/// change only by gaining such a field. After `is` follows the live type, and its shape with the stored fields in their places. That
/// shape serves both as a pattern and as an expression, so a new field cannot be left out of the checkpoint by accident. Each `where`
/// converts a part of the shape, on its right, to stored fields, on its left.
macro_rules! layout {
    (
        $(#[$about:meta])*
        $visibility:vis struct $stored:ident { $($(#[$attribute:meta])* $field:ident $(?: $optional:ty)? $(: $required:ty)?,)* }
        is $live:ty = $shape:tt
        $(where $fields:tt = $part:tt)*
    ) => {
        #[derive(serde::Serialize, serde::Deserialize)]
        $(#[$about])*
        $visibility struct $stored {
            $(
                $(#[$attribute])*
                $(#[serde(default, skip_serializing_if = "crate::layout::is_default")] $visibility $field: $optional,)?
                $($visibility $field: $required,)?
            )*
        }

        #[allow(unused_parens, reason = "a shape is passed in parentheses")]
        impl From<$live> for $stored {
            fn from(live: $live) -> Self {
                let $shape = live;
                $(let $fields = $part.into();)*
                Self { $($field),* }
            }
        }

        #[allow(unused_parens, reason = "a shape is passed in parentheses")]
        impl From<$stored> for $live {
            fn from($stored { $($field),* }: $stored) -> Self {
                layout!(@undo $($fields $part)*);
                $shape
            }
        }
    };
    (@undo) => {};
    (@undo $fields:tt $part:tt $($later:tt)*) => {
        layout!(@undo $($later)*);
        let $part = $fields.into();
    };
}
pub(crate) use layout;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
