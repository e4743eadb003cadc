//! Former names, kept so that existing code compiles.

use crate::{Item, Key, KvState, Span};
pub use crate::{OfflineWrite as Remembered, OutcomeSink as Audience, StepResult as Made};

impl KvState {
    /// Use [`KvState::scan`] with [`Span::page`].
    #[doc(hidden)]
    pub fn range(&self, prefix: &str, after: Option<&str>) -> impl Iterator<Item = (&Key, &Item)> {
        self.keyspace.range(&Span::page(prefix, after))
    }
}

impl crate::Owner {
    #[doc(hidden)]
    pub const NOBODY: Self = Self::NONE;
}
