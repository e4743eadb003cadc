//! The types and names of commit 693aa96 that the product no longer uses. Their former modules re-export them.
//!
//! Programs may list all fields of these structs, so they never gain one. Each converts to and from its
//! `#[non_exhaustive]` successor, and reads, writes and validates through it. It drops the options that it lacks.

pub(crate) mod config;
#[cfg(feature = "resources")]
pub(crate) mod resources;

pub(crate) mod certificate {
    pub use crate::certificate::Validity as Life;
}

/// Defines a released struct by its successor, a value that supplies the successor's newer fields, and its own fields.
/// `[map]` marks an `Option` of another released struct, and `[each]` a `Vec` of one.
macro_rules! released {
    ($old:ident => $new:ident, $rest:expr; $($field:ident: $type:ty $([$map:ident])?,)+) => {
        #[doc = concat!("[`", stringify!($new), "`] as of commit 693aa96. It lacks newer options.")]
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $old {
            $(
                #[doc = concat!("See [`field@", stringify!($new), "::", stringify!($field), "`].")]
                pub $field: $type,
            )+
        }

        impl From<$new> for $old {
            fn from(new: $new) -> Self {
                Self { $($field: released!(@convert new.$field $(, $map)?),)+ }
            }
        }

        impl From<$old> for $new {
            fn from(old: $old) -> Self {
                Self { $($field: released!(@convert old.$field $(, $map)?),)+ ..$rest }
            }
        }

        impl serde::Serialize for $old {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serde::Serialize::serialize(&$new::from(self.clone()), serializer)
            }
        }

        impl<'de> serde::Deserialize<'de> for $old {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <$new as serde::Deserialize>::deserialize(deserializer).map(Self::from)
            }
        }
    };
    (@convert $value:expr) => { $value.into() };
    (@convert $value:expr, each) => { $value.into_iter().map(Into::into).collect() };
    (@convert $value:expr, $map:ident) => { $value.$map(Into::into) };
}
use released;
