//! The group's configuration, which lives in the Raft log, and the member's own file, which it overrides.
//!
//! | file | job |
//! |---|---|
//! | `effective.rs` | combines the two into the configuration that a member runs |
//! | `version.rs` | the encrypted content of each version |
//! | `live.rs` | puts each change into force in the running member |
//! | `change.rs` | on the leader: validates and commits a change; reads the history |
//! | `startup.rs` | what a member must know before it can read its log |
//! | `command.rs` | `quorate-agent config` |

mod change;
pub(crate) mod command;
mod effective;
mod live;
mod startup;
mod version;

pub(crate) use change::ChangeError;
pub(crate) use effective::{Effective, Part};
pub(crate) use live::{LiveConfig, Reconfigure, Setup};
pub(crate) use startup::timing;
