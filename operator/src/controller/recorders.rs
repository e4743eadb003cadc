//! Publishes Kubernetes events.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::runtime::events::{Event, Recorder, Reporter};
use parking_lot::Mutex;

/// Publishes events, and aggregates duplicates into an event series.
///
/// To detect duplicates, kube's recorder caches every event of the last few minutes. With a thousand groups that cache
/// would dominate the operator's memory, so the recorder is replaced after [`EVENTS_MAX`] events.
pub(crate) struct Recorders {
    client: Client,
    reporter: Reporter,
    /// The current recorder, and the number of events that it has published.
    current: Mutex<(Recorder, usize)>,
}

impl Recorders {
    pub(crate) fn new(client: Client, reporter: Reporter) -> Self {
        let first = Recorder::new(client.clone(), reporter.clone());
        Self {
            client,
            reporter,
            current: Mutex::new((first, 0)),
        }
    }

    /// Publishes an event about an object.
    ///
    /// # Errors
    /// If the API server rejects the request or is unreachable.
    pub(crate) async fn publish(&self, event: &Event, about: &ObjectReference) -> Result<(), kube::Error> {
        self.next().publish(event, about).await
    }

    fn next(&self) -> Recorder {
        let mut current = self.current.lock();
        if current.1 == EVENTS_MAX {
            *current = (Recorder::new(self.client.clone(), self.reporter.clone()), 0);
        }
        current.1 += 1;
        current.0.clone()
    }
}

/// Maximum number of events that one recorder caches.
const EVENTS_MAX: usize = 500;
