//! A highly available Direct Connect hub (ADC protocol), whose users stay online when a member fails.
//!
//! The *directory* is the replicated state: users, accounts, bans, bots, topic and chat history. A *front* is the part of a
//! member that holds client connections.
//!
//! | file | role | I/O? |
//! |---|---|---|
//! | `message.rs` | parses and builds ADC lines | no |
//! | `session.rs` | the state machine of one client connection | no |
//! | `vault.rs` | encrypts passwords at rest | no |
//! | `state.rs` | the directory | no |
//! | `peer.rs` | requests between members | no |
//! | `date.rs` | formats timestamps | no |
//! | `server.rs` | the front: sockets, tasks and timers | yes |

pub mod date;
pub mod message;
pub mod peer;
pub mod server;
pub mod session;
pub mod state;
pub mod vault;

pub use server::{Adc, Metrics, Options};
