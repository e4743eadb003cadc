//! The pure part of the boot server: no module here does I/O or reads a clock.
//!
//! | module | job |
//! |---|---|
//! | [`packet`], [`netascii`] | TFTP's wire format |
//! | [`transfer`], [`upload`] | the state machines of a download and an upload |
//! | [`path`] | file names |
//! | [`inventory`] | the records of devices and profiles, and the rules of one-time boots |
//! | [`state`] | the replicated state: files, their trash, running downloads and the inventory |

pub mod inventory;
pub mod netascii;
pub mod packet;
pub mod path;
pub mod refusal;
pub mod state;
pub mod transfer;
pub mod upload;
