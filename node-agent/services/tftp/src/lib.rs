//! A replicated TFTP and HTTP boot server. Running TFTP transfers survive a leader failover.

pub mod sources;
