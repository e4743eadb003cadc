//! Why a resource is invalid.

/// Why a resource is invalid. Retrying does not help until it is changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Invalid {
    /// There is no image to run.
    #[error(
        "the members have no image: set `image`, or start the operator with a default one (--agent-image)"
    )]
    NoImage,
    /// An amount that the schema accepts, but that is no whole number of bytes.
    #[error("`{field}` is '{value}': it must be a whole number of bytes, such as 64Mi")]
    NotBytes {
        /// Path of the field, such as `storage.size`.
        field: &'static str,
        value: String,
    },
    /// A number that the schema should have refused.
    #[error("`{field}` is {value}: it must be {expected}")]
    OutOfRange {
        field: &'static str,
        value: i64,
        /// The allowed values, in words.
        expected: &'static str,
    },
    /// The service's own check failed.
    #[error("{0}")]
    Service(String),
}

impl Invalid {
    /// The reason in the conditions of an invalid resource.
    pub(crate) const REASON: &str = "InvalidSpec";
}
