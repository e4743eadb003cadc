//! Building blocks that the agent, the operator and the kubectl plugin share: atomic file writes, file reloading, PEM
//! parsing, text decoding and error chains.
//!
//! This crate depends on no other crate of Quorate, and knows nothing of Raft, of the services or of Kubernetes.

pub mod atomic;
pub mod audit;
mod backoff;
pub mod bytes;
mod error;
mod input;
pub mod parse;
pub mod pem;
pub mod progress;
mod reload;
mod settled;
pub mod small_file;
mod state_file;
mod text;
mod tick;
mod token;

use std::io;

pub use backoff::backoff;
pub use error::{append_causes, error_chain, is_disk_full, port_refused};
pub use input::TextInput;
pub use reload::Reloadable;
pub use settled::Settled;
pub use state_file::{DamagedFile, StateFile};
pub use text::{printable, read_text, strip_bom};
pub use tick::next_tick;
pub use token::{parse_token, read_token};

/// Runs blocking work, such as disk I/O, on Tokio's blocking thread pool. With `--cfg simulation` it runs on the calling
/// thread instead, which keeps the simulation deterministic.
///
/// # Errors
/// When `run` panics, or the runtime shuts down.
pub async fn blocking<T: Send + 'static>(run: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    if cfg!(simulation) {
        return Ok(run());
    }
    tokio::task::spawn_blocking(run).await.map_err(io::Error::other)
}
