//! The pure part of the chat hub: no module here does I/O or reads a clock.
//!
//! The *directory* is the replicated state: users, accounts, bans, bots, topic and chat history. A *front* is the part of a
//! member that holds client connections.
//!
//! | module | job |
//! |---|---|
//! | [`message`] | parses and builds ADC lines |
//! | [`session`] | the state machine of one client connection |
//! | [`vault`] | encrypts passwords at rest |
//! | [`state`] | the directory |
//! | [`peer`] | requests between members |
//! | [`date`] | formats timestamps |

pub mod date;
pub mod message;
pub mod peer;
pub mod session;
pub mod state;
pub mod vault;
