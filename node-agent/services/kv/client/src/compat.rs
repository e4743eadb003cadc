//! Former names of public items, kept so that existing programs compile.

pub use crate::{CallOptions as Terms, HeldLock as Place, KvResponse as Answer};
