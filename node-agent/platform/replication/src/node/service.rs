//! The trait that a replicated service implements.

use std::future::Future;

use crate::contract::errors::ServeError;
use crate::contract::shutdown::Shutdown;
use crate::contract::state::State;
use crate::node::replica::Replica;

/// A replicated service: the state that every member holds, and the server that clients talk to
/// on the leader.
pub trait Service: Sized + Send + 'static {
    /// The service's configuration, already validated.
    type Options: Send;
    /// The replicated state.
    type State: State;

    /// Runs the service on a member until shutdown is requested through `until`. It serves clients only while
    /// [`Replica::leadership`] reports this member as the leader.
    fn serve(
        options: Self::Options,
        replica: Replica<Self::State>,
        until: Shutdown,
    ) -> impl Future<Output = Result<(), ServeError>> + Send;
}
