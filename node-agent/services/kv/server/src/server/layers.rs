//! Connects the request layer, the native API and the edge cache, without any sockets.

use std::sync::Arc;

use kv_core::KvState;
use replication::{Replica, ServeError, Shutdown};
use tokio_util::task::TaskTracker;

use crate::cache::{CacheOrigin, EdgeCache, KvCacheLink};
use crate::native::NativeApi;
use crate::requests::cluster::PeerServer;
use crate::requests::{Handles, MemberTasks, RequestSettings, Upstream};

/// The running layers of one member or edge cache.
pub(super) struct Layers {
    pub(super) handles: Arc<Handles>,
    pub(super) native: Arc<NativeApi>,
    background: MemberTasks,
    edge: Option<Arc<EdgeCache>>,
    /// Keeps the handlers for peer requests alive. The replica holds only a weak reference to them, so dropping this
    /// field stops serving peers.
    _peer_handlers: Arc<(Arc<CacheOrigin>, PeerServer)>,
}

impl Layers {
    /// Starts the layers, and registers the handlers for peer requests.
    pub(super) fn start(
        settings: RequestSettings,
        cache: Option<KvCacheLink>,
        replica: &Replica<KvState>,
        until: Shutdown,
        tasks: &TaskTracker,
    ) -> Result<Self, ServeError> {
        let has_tokens_file = settings.live.tokens.is_some();
        let edge =
            cache.map(|cache| Arc::new(EdgeCache::open(cache, &settings.outbox_file, has_tokens_file)));
        let upstream = edge.clone().map(|edge| edge as Arc<dyn Upstream>);
        let status = settings.status.clone();
        let (handles, background) = crate::requests::start(settings, replica, upstream, tasks)?;
        let handles = Arc::new(handles);
        status.set_handles(&handles);
        let router = edge
            .as_ref()
            .map(|edge| edge.router(handles.clone(), tasks.clone()));
        let native = Arc::new(NativeApi::new(handles.clone(), router));

        let origin = Arc::new(CacheOrigin::new(
            handles.clone(),
            native.clone(),
            until,
            tasks.clone(),
        ));
        let peer_handlers = Arc::new((origin, background.peers.clone()));
        background.peers.connections().answer_in_parts_for(
            &peer_handlers,
            |handlers, request| handlers.0.serve(request),
            |handlers, request| async move { handlers.1.serve(&request).await },
        );
        Ok(Self {
            handles,
            native,
            background,
            edge,
            _peer_handlers: peer_handlers,
        })
    }

    /// Runs the background work of a member or of an edge cache. Never returns.
    pub(super) async fn run(&self) {
        match &self.edge {
            None => self.background.run().await,
            Some(edge) => edge.run(&self.handles).await,
        }
    }
}
