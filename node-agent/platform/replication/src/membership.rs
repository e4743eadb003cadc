//! Layer 8: how members bootstrap, join, leave and recover a group, and how leadership is transferred.

pub(crate) mod bootstrap;
pub(crate) mod changes;
pub(crate) mod handover;
mod hold_down;
pub(crate) mod initialize;
pub(crate) mod join;
pub(crate) mod joint;
pub(crate) mod newest_log;
pub(crate) mod recovery;
pub(crate) mod repair;
pub(crate) mod start;
pub(crate) mod startup;
pub(crate) mod step;
pub(crate) mod transfer;
