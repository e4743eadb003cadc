//! Tests of the key-value service, with whole groups in this process.

#[path = "../support/mod.rs"]
mod support;

mod access;
mod bad_input;
mod cache;
mod etcd;
mod etcd_clients;
mod group;
mod grpc;
mod http;
mod idempotency;
mod memory;
mod outage;
mod power_cut;
mod users;
mod withdrawn;
