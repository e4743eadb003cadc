//! The group's configuration, which lives in the Raft log, and the member's own file, which it overrides.
//!
//! | file | job |
//! |---|---|
//! | `syntax.rs`, `file.rs` | read and validate a member's file |
//! | `machine.rs`, `service.rs` | complete it from flags, seeds and defaults |
//! | `effective.rs` | combines it with the group's options into the configuration that a member runs |
//! | `version.rs` | the encrypted content of each version |
//! | `live.rs` | puts each change into force in the running member |
//! | `change.rs` | on the leader: validates and commits a change; reads the history |
//! | `startup.rs` | what a member must know before it can read its log |
//! | `document.rs`, `lines.rs` | validate a file for `quorate-agent config`, and find the line of a mistake |

mod change;
mod check;
pub mod document;
mod effective;
pub mod file;
mod lines;
mod live;
pub mod machine;
pub mod service;
mod startup;
pub mod syntax;
mod version;

pub use change::ChangeError;
pub use check::{Checked, ServiceCheck, usable_virtual_ips, virtual_ips};
pub use effective::{Effective, Part};
pub use live::{LiveConfig, Reconfigure, Setup};
pub use startup::timing;
