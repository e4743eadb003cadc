//! One module for each benchmark: its command-line options and its `run` function.

pub(crate) mod adc;
pub(crate) mod boot_storm;
pub(crate) mod continuous_backup;
pub(crate) mod elections;
pub(crate) mod etcd;
pub(crate) mod failover;
pub(crate) mod growth;
pub(crate) mod http_throughput;
pub(crate) mod idle;
pub(crate) mod kubernetes;
pub(crate) mod kv;
pub(crate) mod operator;
pub(crate) mod size;
pub(crate) mod slow;
pub(crate) mod small_files;
pub(crate) mod soak;
pub(crate) mod tftp_failover;
pub(crate) mod tftp_throughput;
