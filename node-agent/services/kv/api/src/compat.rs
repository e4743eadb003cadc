//! Former names of public items, kept so that existing programs compile.

pub use crate::{
    ApiResponse as Answer, RequestOptions as Terms, RequestOutcome as Fate, RetrySafety as Repeats,
};
