//! Former names of public items, kept so that existing programs compile.

pub use crate::drop_root as go_on_as;
