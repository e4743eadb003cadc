//! A thread for each core, each with its own connections.
//!
//! A work-stealing runtime takes about a third more CPU time for each request, and wakes a second thread for a lone client.

use std::cell::Cell;
use std::num::NonZero;
use std::sync::{Arc, LazyLock, OnceLock};

use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// The most threads that serve connections, however many cores there are.
const THREADS_MAX: usize = 256;

/// `QUORATE_THREADS`, or else the number of cores that the machine or the container's CPU limit gives.
#[expect(
    clippy::disallowed_methods,
    reason = "it concerns one process, not the group's configuration"
)]
static THREADS: LazyLock<usize> = LazyLock::new(|| {
    let asked = std::env::var("QUORATE_THREADS").ok().and_then(|text| {
        text.parse()
            .inspect_err(|_| tracing::warn!("QUORATE_THREADS is ignored: it must be a positive number"))
            .ok()
    });
    asked
        .or_else(|| std::thread::available_parallelism().ok())
        .map_or(1, NonZero::get)
        .min(THREADS_MAX)
});

thread_local! {
    /// This thread's place in [`Threads`]; 0 for all threads that it has not started.
    static PLACE: Cell<usize> = const { Cell::new(0) };
}

/// The current runtime, and further threads that start when connections need them. They end with this value.
pub(crate) struct Threads {
    max: usize,
    running: Mutex<Vec<Thread>>,
}

struct Thread {
    /// Each connection holds a reference.
    runtime: Arc<Handle>,
    _stop: Option<oneshot::Sender<()>>,
}

impl Threads {
    pub(crate) fn new() -> Self {
        Self {
            max: *THREADS,
            running: Mutex::new(vec![Thread {
                runtime: Arc::new(Handle::current()),
                _stop: None,
            }]),
        }
    }

    /// The runtime with the fewest connections. A connection counts until it drops the result.
    pub(crate) fn pick(&self) -> Arc<Handle> {
        let mut running = self.running.lock();
        let connections = |thread: &Thread| Arc::strong_count(&thread.runtime) - 1;
        if running.len() < self.max && running.iter().all(|thread| connections(thread) > 0) {
            match Thread::start(running.len()) {
                Ok(thread) => running.push(thread),
                Err(error) => tracing::debug!(%error, "cannot start another thread for clients"),
            }
        }
        running
            .iter()
            .min_by_key(|thread| connections(thread))
            .unwrap_or(&running[0])
            .runtime
            .clone()
    }
}

impl Thread {
    fn start(place: usize) -> std::io::Result<Self> {
        let ((stop, stopped), (started, handle)) = (oneshot::channel(), std::sync::mpsc::sync_channel(1));
        // The thread builds its runtime, because the caller could not drop one if the thread failed to start.
        std::thread::Builder::new()
            .name("service".to_owned())
            .spawn(move || {
                PLACE.set(place);
                let runtime = Builder::new_current_thread().enable_all().build().ok()?;
                started.send(runtime.handle().clone()).ok()?;
                runtime.block_on(stopped).ok()
            })?;
        Ok(Self {
            runtime: Arc::new(handle.recv().map_err(std::io::Error::other)?),
            _stop: Some(stop),
        })
    }
}

/// One value for each thread of [`Connections::on_all_cores`](crate::front::Connections::on_all_cores), such as the queue of a
/// task that batches its requests. All other threads share the first.
pub struct PerThread<T> {
    values: Vec<OnceLock<T>>,
    make: Box<dyn Fn() -> T + Send + Sync>,
}

impl<T> PerThread<T> {
    /// Calls `make` now for the first value, and on each further thread when that needs its own.
    pub fn new(make: impl Fn() -> T + Send + Sync + 'static) -> Self {
        let mut values = vec![OnceLock::from(make())];
        values.resize_with(THREADS_MAX, OnceLock::new);
        Self {
            values,
            make: Box::new(make),
        }
    }

    /// The calling thread's value.
    pub fn get(&self) -> &T {
        self.values[PLACE.get()].get_or_init(&self.make)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_spread_over_the_threads_and_a_lone_one_stays_on_the_first() {
        let (threads, places) = (
            Threads {
                max: 3,
                ..Threads::new()
            },
            Arc::new(PerThread::new(|| PLACE.get())),
        );
        let mut open = Vec::new();
        for (closes_all, expected) in [
            (false, 0),
            (true, 0),
            (false, 1),
            (false, 2),
            (false, 0),
            (false, 1),
            (true, 0),
        ] {
            open.retain(|_| !closes_all);
            let (runtime, places) = (threads.pick(), places.clone());
            assert_eq!(
                runtime.spawn(async move { *places.get() }).await.unwrap(),
                expected
            );
            open.push(runtime);
        }
    }
}
