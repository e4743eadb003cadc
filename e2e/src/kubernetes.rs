//! Test tools for a real Kubernetes: a [`Cluster`], a namespace for each test ([`Namespace`]), clients in pods
//! ([`ClientPod`]) and fault injection ([`faults`]). Most tests begin with [`ClusterTest`].
//!
//! `e2e/run kubernetes` starts the cluster and runs the tests of `e2e/tests/kubernetes` on the node network, where they
//! act as clients outside the pod network.

use std::time::Duration;

mod clients;
mod cluster;
mod cluster_test;
pub mod faults;
mod hub;
mod kv;
mod operator;
mod outside;
mod prometheus;
mod proxy;
mod reader;
mod release;
mod repeat;
mod resource;
mod space;
mod tftp;
mod traffic;
mod watch;

pub use clients::{ClientPod, PodDownload};
pub use cluster::{Cluster, image, run, until_certain};
pub use cluster_test::ClusterTest;
pub use hub::{AdcHub, OwnAddress};
pub use kv::{KvCluster, end_and_check};
pub use operator::Operator;
pub use outside::LoadBalancer;
pub use prometheus::Prometheus;
pub use proxy::Proxy;
pub use release::{Release, Version};
pub use repeat::RequestLoop;
pub use resource::{ADMIN_PORT, Resource, manifest};
pub use space::{Namespace, condition};
pub use tftp::{RunningDownload, TftpCluster};
pub use traffic::Traffic;

/// Default timeout when a test waits for a state of the cluster. It is generous because pods start slowly on a busy
/// machine; a passing test never waits this long.
pub const DEADLINE: Duration = Duration::from_secs(180);
