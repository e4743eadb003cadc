//! The group's configuration, which lives in the Raft log, and the member's own file, which may own a part of it.
//!
//! | file | job |
//! |---|---|
//! | `syntax.rs`, `file.rs` | read and validate a member's file |
//! | `machine.rs`, `service.rs` | complete it from flags, seeds and defaults |
//! | `effective.rs` | combines it with the group's options into the configuration that a member runs |
//! | `version.rs` | the encrypted content of each version |
//! | `live.rs` | puts each change into force in the running member |
//! | `owners.rs`, `effects.rs` | decide whether a writer may make a change, and say what it takes away |
//! | `change.rs`, `rollback.rs` | on the leader: validate and commit a change, and take it back |
//! | `own_files.rs`, `comparison.rs` | read the member's files, and decide what they ask of the group |
//! | `certificate.rs` | keeps a hub's newest certificate |
//! | `closing.rs` | decides whether a store is closed |
//! | `credentials.rs` | compares lists of tokens, users and host names |
//! | `revocations.rs` | keeps a store's revoked tokens revoked |
//! | `client_cas.rs` | a store's client CAs and revocation lists |
//! | `protections.rs` | keeps an edge cache from dropping its own restrictions by a slip |
//! | `history.rs`, `restore.rs` | read earlier versions, and the one in a backup |
//! | `former_rules.rs` | the rules that protected a boot server's restored files |
//! | `tokens.rs` | the admin tokens with a scope |
//! | `startup.rs` | what a member must know before it can read its log |
//! | `document.rs`, `lines.rs` | validate a file for `quorate-agent config`, and find the line of a mistake |

mod certificate;
mod change;
mod check;
mod client_cas;
pub(crate) mod closing;
mod comparison;
mod credentials;
pub mod document;
mod effective;
mod effects;
pub mod file;
mod former_rules;
mod history;
mod lines;
mod live;
pub mod machine;
mod own_files;
mod owners;
pub mod protections;
mod restore;
mod revocations;
mod rollback;
pub mod service;
mod startup;
pub mod syntax;
mod tokens;
mod version;

pub use change::ChangeError;
pub use check::{Checked, ServiceCheck, usable_virtual_ips, virtual_ips};
pub use comparison::{Comparison, Difference, Digests, Step, Tally};
pub use effective::{Effective, Part};
pub use live::{LiveConfig, Reconfigure, Setup};
pub use own_files::OwnFiles;
pub use restore::{TRIAL_MEMBER, check_restore, options_in_backup};
pub use startup::timing;
