//! The macros that declare options: `options!` for those that a member's configuration and a custom resource have in
//! common, and `settings!` for the structs around them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::config::Declaration;

/// Defines a struct of options. Each has a scope, a type, a default and, for numbers, an allowed range:
///
/// ```ignore
/// options! {
///     /// Limits of an echo server.
///     pub struct EchoLimits {
///         /// Maximum concurrent clients.
///         [live]
///         clients_max: u32 = 1000, 1..=1_000_000;
///         /// Maximum packet size in bytes.
///         [restart, members_only]
///         packet_bytes_max: u16 = 1400, 1..=65_507, "the maximum UDP payload";
///     }
/// }
/// ```
///
/// The brackets hold `machine`, `restart` or `live`, and then any other builder methods of [`Declaration`].
///
/// Custom resources reject any number outside its range. A member's configuration rejects smaller numbers, and larger
/// ones only if the option gives a reason why the service cannot handle them.
///
/// The doc comment says what the option means. The CRD and the manual's tables append the range and the default.
macro_rules! options {
    (
        $(#[$about:meta])*
        pub struct $name:ident {
            $(
                $(#[$attribute:meta])*
                [$($tags:tt)+]
                $option:ident: $type:ty = $default:expr $(, $range:expr $(, $reason:literal)?)?;
            )+
        }
    ) => {
        #[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
        #[cfg_attr(feature = "resources", derive(schemars::JsonSchema))]
        $(#[$about])*
        #[serde(rename_all = "camelCase", default)]
        #[non_exhaustive]
        pub struct $name {
            $(
                $(#[$attribute])*
                $(#[cfg_attr(
                    feature = "resources",
                    schemars(extend("minimum" = ($range).start(), "maximum" = ($range).end()))
                )])?
                pub $option: $type,
            )+
        }

        impl $crate::services::options::Declared for $name {
            fn declarations() -> Vec<$crate::config::Declaration> {
                let mut all = [$($crate::services::options::declare!($option: $type, $($tags)+)),+].concat();
                let defaults = Self::default();
                for (declared, default) in all.iter_mut().zip([$(serde_json::json!(defaults.$option)),+]) {
                    declared.default = default;
                }
                all
            }
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($option: $default,)+ }
            }
        }

        impl $name {
            /// Checks the numbers; the error names the service, the option and the allowed range.
            pub(super) fn validate(&self, service: &str) -> Result<(), String> {
                $($(
                    let reason: &[&str] = &[$($reason)?];
                    $crate::services::options::check(&self.$option, &($range), reason.first())
                        .map_err(|wrong| {
                            let option = $crate::services::options::camel_case(stringify!($option));
                            format!("{service} option {option} is {wrong}")
                        })?;
                )?)+
                Ok(())
            }
        }
    };
}
pub(super) use options;

/// Defines a struct of a member's configuration. Each field has brackets as in [`options!`]. They may also say
/// `flattened`, or end with `; TYPE` if the fields of that type have scopes of their own.
macro_rules! settings {
    (
        $(#[$about:meta])*
        pub struct $name:ident {
            $($(#[$attribute:meta])* [$($tags:tt)+] pub $option:ident: $type:ty,)+
        }
    ) => {
        $(#[$about])*
        #[non_exhaustive]
        pub struct $name {
            $($(#[$attribute])* pub $option: $type,)+
        }

        impl $crate::services::options::Declared for $name {
            fn declarations() -> Vec<$crate::config::Declaration> {
                [$($crate::services::options::declare!($option: $type, $($tags)+)),+].concat()
            }
        }
    };
}
pub(crate) use settings;

/// The declarations of one field.
macro_rules! declare {
    ($option:ident: $type:ty, flattened) => {
        <$type as $crate::services::options::Declared>::declarations()
    };
    ($option:ident: $type:ty, $scope:ident $(, $tag:ident)* $(; $fields:ty)?) => {
        vec![$crate::config::Declaration::$scope(stringify!($option))
            $(.$tag())*
            $(.with_fields(<$fields as $crate::services::options::Declared>::declarations()))?]
    };
}
pub(crate) use declare;

/// A struct whose fields are options.
pub(crate) trait Declared {
    fn declarations() -> Vec<Declaration>;
}

impl<T: Declared> Declared for Box<T> {
    fn declarations() -> Vec<Declaration> {
        T::declarations()
    }
}

/// Checks that an option's value is in `range`. The upper bound is enforced only if there is a `reason` for it; see
/// [`options!`].
pub(super) fn check<T>(number: &T, range: &RangeInclusive<T>, reason: Option<&&str>) -> Result<(), String>
where
    T: PartialOrd + Display,
{
    let (least, most) = (range.start(), range.end());
    match reason {
        Some(reason) if !range.contains(number) => {
            Err(format!("{number}: it must be from {least} to {most} ({reason})"))
        }
        None if number < least => Err(format!("{number}: it must be at least {least}")),
        _ => Ok(()),
    }
}

/// Turns the name of a field into that of an option: `files_max` into `filesMax`.
pub(crate) fn camel_case(field: &str) -> String {
    let mut words = field.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| {
        let (initial, rest) = word.split_at(1);
        name + &initial.to_ascii_uppercase() + rest
    })
}

/// The unknown fields of an object.
///
/// A member's configuration rejects unknown fields as typos. A custom resource that has them must still deserialize,
/// because one unreadable object would break the operator's watch on all objects of that kind.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Unknown(BTreeMap<String, Value>);

impl Unknown {
    /// Fails if there is an unknown field. The error names the field and `object`, the object that contains it.
    pub(super) fn refuse(&self, object: &str) -> Result<(), String> {
        match self.0.keys().next() {
            Some(name) => Err(format!("{object}: there is no field `{}`", name.escape_debug())),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::TftpOptions;

    #[test]
    fn numbers_outside_their_range_are_named() {
        let refused = |sessions_max, block_size_max| {
            let limits = TftpOptions {
                sessions_max,
                block_size_max,
                ..TftpOptions::default()
            };
            limits.validate("tftp").err()
        };
        assert_eq!(refused(1, 65_464), None);
        // Above the custom resource's maximum, but a member can handle it.
        assert_eq!(refused(2_000_000, 8), None);
        assert_eq!(
            refused(0, 8).unwrap(),
            "tftp option sessionsMax is 0: it must be at least 1"
        );
        assert_eq!(
            refused(1, 65_465).unwrap(),
            "tftp option blockSizeMax is 65465: it must be from 8 to 65464 (RFC 2348)"
        );
    }
}
