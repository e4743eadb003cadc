//! Drives TFTP uploads on the leader: appends received blocks to partial uploads, and resumes the previous leader's
//! uploads after a failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::error_chain;
use futures::FutureExt as _;
use replication::RulesInForce;
use tftp_core::packet::{self, ErrorCode, Request};
use tftp_core::refusal::Refusal;
use tftp_core::state::{FileVersion, SessionKey};
use tftp_core::upload::{End, Output, Upload, UploadParams};
use tracing::{info, warn};

use super::{Done, Leader};
use crate::content::ContentError;
use crate::files::{FAST_UPLOADS_MAX, PartialUpload, PutError, UploadSpec};
use crate::rules::upload_rate::{TOO_SLOW, UploadRate};
use crate::rules::uploads::refused;
use crate::tftp::open;
use crate::tftp::session::of_client;

/// Maximum number of uploads being received or stored: a site's switches save their configurations at the same moment.
/// Further requests get ERROR 0.
const UPLOADS_MAX: usize = 512;
/// Maximum number of uploads, including finished ones that linger to acknowledge a retransmitted last block.
const LINGERING_MAX: usize = 2048;
/// Maximum number of blocks buffered while the previous leader's uploads are being recovered.
const EARLY_MAX: usize = 64;

/// A running upload.
struct RunningUpload {
    id: u64,
    upload: Upload,
    partial: Arc<PartialUpload>,
    since: Duration,
    rate: UploadRate,
    /// When the last new block arrived.
    progressed: Duration,
}

/// The uploads of this leader.
#[derive(Default)]
pub(super) struct IncomingUploads {
    running: BTreeMap<SessionKey, RunningUpload>,
    last_id: u64,
    /// The latest block of each unknown client, buffered during recovery. `None` once recovery has finished.
    early: Option<BTreeMap<SessionKey, (u16, Vec<u8>)>>,
    /// A lower bound of the deadlines of all uploads.
    pub(super) deadline: Option<Duration>,
}

impl IncomingUploads {
    /// The uploads that are being received or stored.
    fn active(&self) -> impl Iterator<Item = &RunningUpload> {
        self.running.values().filter(|running| !running.upload.lingers())
    }

    /// Large windows take memory, so only the first uploads get one. A retransmitted request gets its former response.
    fn window_size_max(&self, key: SessionKey) -> u16 {
        match self.running.get(&key).filter(|own| !own.upload.lingers()) {
            Some(own) => own.partial.spec.window_size,
            None if self.active().count() < FAST_UPLOADS_MAX => u16::MAX,
            None => 1,
        }
    }
}

/// The result of an upload's background job.
pub(super) enum UploadEvent {
    /// The received data may be acknowledged, and there is room for another window.
    Room,
    /// Storing the file has succeeded or failed.
    Put(Result<FileVersion, PutError>),
}

impl Leader {
    pub(super) fn handle_write(
        &mut self,
        key: SessionKey,
        request: &Request,
        _: &RulesInForce,
    ) -> Result<(), Refusal> {
        let (now, settings) = (self.now(), self.context.settings());
        if self.context.options.absent.is_some() {
            let message = "this server is a cache: upload the file to its upstream group";
            return Err(refused(message));
        }
        let (naming, uploads) = (&settings.naming, &settings.uploads);
        let named = naming.of_upload(uploads, &request.path, key.client(), None);
        let (name, terms) = named.ok_or_else(|| refused("uploading a file with this name is not allowed"))?;
        let mut limits = open::limits(&settings, key, &terms, 0);
        limits.window_size_max = limits.window_size_max.min(self.incoming.window_size_max(key));
        let request = open::without_ignored_options(request, &terms);
        let spec = uploads.check(&request, &name, key, limits)?;
        if let Some(running) = self.incoming.running.get_mut(&key)
            && running.partial.spec.path == spec.path
            && running.partial.spec.oack == spec.oack
            && running.upload.repeated_request(now)
        {
            // The client retransmitted its request, because our first response was lost.
            self.drain_upload_outputs(key);
            return Ok(());
        }
        // The client has restarted, so discard its previous upload.
        self.give_up(key);
        self.displace_slow_upload(now);
        self.check_upload(&spec)?;
        let partial = self.context.options.files.begin_upload(self.term, &spec);
        let partial = partial.map_err(|reason| Refusal::new(ErrorCode::NotDefined, reason, "busy"))?;
        self.metrics.request("upload_opened");
        self.context.replica.expect_commit();
        let upload = Upload::open(terms_of(&spec, uploads.bytes_max), settings.patience(), now);
        self.enter_upload(partial, upload, false);
        Ok(())
    }

    /// Evicts one upload that is too slow, if all upload slots are in use.
    fn displace_slow_upload(&mut self, now: Duration) {
        if self.incoming.active().count() < UPLOADS_MAX {
            return;
        }
        let slow = self.incoming.active().find(|running| {
            running.upload.waits_for_client()
                && running.rate.is_too_slow(now.saturating_sub(running.progressed))
        });
        if let Some(key) = slow.map(|running| running.partial.spec.key) {
            self.abort_upload(key, "too_slow");
            self.send_error(key, ErrorCode::NotDefined, TOO_SLOW);
        }
    }

    /// Checks a new upload against the running ones and the stored files.
    fn check_upload(&self, spec: &UploadSpec) -> Result<(), Refusal> {
        let busy = |message| Err(Refusal::new(ErrorCode::NotDefined, message, "busy"));
        let (incoming, path) = (&self.incoming, &spec.path);
        let is_rival =
            |running: &RunningUpload| running.upload.is_heard() && running.partial.spec.path == *path;
        if incoming.active().any(is_rival) {
            return busy("another client is uploading this file: try again later");
        }
        if incoming.active().count() >= UPLOADS_MAX || incoming.running.len() >= LINGERING_MAX {
            return busy("too many uploads on this server: try again later");
        }
        if let Some(why) = self.context.options.files.owned_by_source(path, true) {
            return Err(refused(why));
        }
        let (replica, naming) = (&self.context.replica, &self.context.settings().naming);
        if !spec.overwrite && replica.local(|state| naming.find(state, path).is_some()) {
            return Err(exists_already());
        }
        Ok(())
    }

    fn enter_upload(&mut self, partial: Arc<PartialUpload>, upload: Upload, is_resumed: bool) {
        self.incoming.last_id += 1;
        let (key, id) = (partial.spec.key, self.incoming.last_id);
        let (files, stored) = (self.context.options.files.clone(), partial.clone());
        self.start_job(async move {
            let put = files.put_upload(&stored, is_resumed).await;
            Done::Uploading(key, id, UploadEvent::Put(put))
        });
        let since = self.now();
        let running = RunningUpload {
            id,
            upload,
            partial,
            since,
            rate: UploadRate::default(),
            progressed: since,
        };
        self.incoming.running.insert(key, running);
        self.drain_upload_outputs(key);
    }

    /// Starts recovering the previous leader's uploads. Blocks from unknown clients are buffered until that has
    /// finished.
    pub(super) fn start_upload_recovery(&mut self) {
        if self.context.settings().uploads.rules.is_empty() {
            return;
        }
        self.incoming.early = Some(BTreeMap::new());
        let files = self.context.options.files.clone();
        self.start_job(async move { Done::FoundUploads(files.recover_uploads().await) });
    }

    /// Resumes the recovered uploads, then handles the buffered blocks.
    pub(super) fn resume_uploads(&mut self, partials: Vec<Arc<PartialUpload>>) {
        // Behind a Kubernetes Service the client must send first, as for downloads.
        let speaks = self.context.options.address_moves.is_none();
        let settings = self.context.settings();
        for partial in partials {
            let (spec, extent) = (&partial.spec, partial.extent());
            // This client has already started a new upload with this leader.
            if self.incoming.running.contains_key(&spec.key) {
                continue;
            }
            info!(peer = %spec.key.peer(), file = spec.path.as_str(), bytes = extent.bytes, "resuming an upload");
            let (terms, come) = (
                terms_of(spec, settings.uploads.bytes_max),
                (extent.bytes, extent.is_whole),
            );
            let upload = Upload::resume(terms, settings.patience(), come, speaks, self.now());
            self.metrics.resumed();
            self.enter_upload(partial, upload, true);
        }
        for (key, (number, payload)) in self.incoming.early.take().into_iter().flatten() {
            self.handle_block(key, number, &payload);
        }
    }

    /// Passes a DATA packet to its upload.
    pub(super) fn handle_block(&mut self, key: SessionKey, number: u16, payload: &[u8]) {
        self.egress.routes.note_own_port(key);
        if self.incoming.running.contains_key(&key) {
            return self.take_block(key, number, payload);
        }
        if let Some(early) = &mut self.incoming.early {
            if early.len() < EARLY_MAX || early.contains_key(&key) {
                early.insert(key, (number, payload.to_vec()));
            }
            return;
        }
        let uploads = of_client(&self.incoming.running, key);
        let awaiting = uploads.filter(|(_, running)| running.upload.awaits(number));
        let awaiting: Vec<_> = awaiting.map(|(upload, _)| *upload).collect();
        let (candidates, now) = (awaiting.iter().copied(), self.now());
        if let Some(upload) = self.egress.routes.find_remapped(key, number, candidates, now) {
            return self.take_block(upload, number, payload);
        }
        // The block may belong to a resumed upload whose source port NAT has changed. Wait for the client to retransmit
        // the block, which confirms that.
        if !awaiting.is_empty() {
            return;
        }
        // Only uploads send DATA to a server, so this block belongs to an upload that was lost or has ended.
        if !self.context.settings().uploads.rules.is_empty() && open::may_respond(&key) {
            let message = "unknown or expired upload: send the file again";
            self.send_error(key, ErrorCode::UnknownTransferId, message);
        }
    }

    fn take_block(&mut self, key: SessionKey, number: u16, payload: &[u8]) {
        let now = self.now();
        let Some(running) = self.incoming.running.get_mut(&key) else {
            return;
        };
        if running.upload.data(number, payload.len(), now) {
            let waited = now.saturating_sub(std::mem::replace(&mut running.progressed, now));
            running.rate.record(waited, payload.len() as u64);
            running.partial.append(payload);
            self.metrics.uploaded_bytes(payload.len() as u64);
        }
        self.drain_upload_outputs(key);
    }

    /// Passes an ERROR packet to its upload. Returns false if this client has no upload.
    pub(super) fn handle_upload_error(&mut self, key: SessionKey, code: u16) -> bool {
        let Some(running) = self.incoming.running.get_mut(&key) else {
            return false;
        };
        running.upload.peer_error(code);
        self.drain_upload_outputs(key);
        true
    }

    pub(super) fn finish_upload_job(&mut self, key: SessionKey, id: u64, progress: UploadEvent) {
        let now = self.now();
        let running = self.incoming.running.get_mut(&key);
        let Some(running) = running.filter(|running| running.id == id) else {
            return;
        };
        match progress {
            UploadEvent::Room => running.upload.room(now),
            UploadEvent::Put(Ok(version)) => {
                info!(
                    peer = %key.peer(),
                    file = running.partial.spec.path.as_str(),
                    bytes = version.size,
                    seconds = (now - running.since).as_secs_f64(),
                    "file uploaded"
                );
                self.metrics
                    .tftp_uploaded(&running.partial.spec, version.size, "complete");
                running.upload.stored(now);
                if running.partial.spec.netascii {
                    // Other members drop their partial copy when its hash appears in a committed file. Decoding
                    // netascii changes the hash, so such an upload must be discarded explicitly.
                    let partial = running.partial.clone();
                    self.discard_upload(partial);
                }
            }
            UploadEvent::Put(Err(error)) => {
                let path = running.partial.spec.path.clone();
                self.give_up(key);
                warn!(
                    peer = %key.peer(), file = path.as_str(), error = %error_chain(&error),
                    "upload not stored: the client must send the file again"
                );
                self.metrics.uploaded("not_stored");
                let refusal = not_stored(&error);
                return self.send_error(key, refusal.code, &refusal.message);
            }
        }
        self.drain_upload_outputs(key);
    }

    /// Fires the timers of the uploads that are due.
    pub(super) fn fire_uploads(&mut self) {
        let now = self.now();
        if self.incoming.deadline.is_none_or(|deadline| deadline > now) {
            return;
        }
        let mut due = Vec::new();
        for (key, running) in &mut self.incoming.running {
            if running.upload.deadline() <= now {
                running.upload.fire(now);
                due.push(*key);
            }
        }
        due.into_iter().for_each(|key| self.drain_upload_outputs(key));
        let uploads = self.incoming.running.values();
        self.incoming.deadline = uploads.map(|running| running.upload.deadline()).min();
    }

    fn drain_upload_outputs(&mut self, key: SessionKey) {
        while let Some(running) = self.incoming.running.get_mut(&key)
            && let Some(output) = running.upload.poll_output()
        {
            match output {
                Output::SendOack => {
                    let oack = &running.partial.spec.oack;
                    self.egress.send(key, oack, oack.len());
                }
                Output::SendAck(number) => self.egress.send(key, &packet::encode_ack(number), 4),
                Output::MakeRoom => self.make_room(key),
                Output::Store => running.partial.end(),
                Output::Closed(end) => self.end_upload(key, end),
            }
        }
        if let Some(running) = self.incoming.running.get(&key) {
            let deadline = running.upload.deadline();
            let known = self.incoming.deadline.unwrap_or(Duration::MAX);
            self.incoming.deadline = Some(deadline.min(known));
        }
    }

    fn make_room(&mut self, key: SessionKey) {
        let now = self.now();
        let Some(running) = self.incoming.running.get_mut(&key) else {
            return;
        };
        let (files, partial) = (self.context.options.files.clone(), running.partial.clone());
        let (id, mut safe) = (
            running.id,
            async move { files.wait_until_ackable(&partial).await }.boxed(),
        );
        if (&mut safe).now_or_never().is_some() {
            return running.upload.room(now);
        }
        self.start_job(safe.map(move |()| Done::Uploading(key, id, UploadEvent::Room)));
    }

    /// Removes an upload, and discards its data on all members.
    fn give_up(&mut self, key: SessionKey) -> Option<RunningUpload> {
        let running = self.incoming.running.remove(&key)?;
        self.egress.routes.forget(key);
        self.discard_upload(running.partial.clone());
        Some(running)
    }

    fn discard_upload(&self, partial: Arc<PartialUpload>) {
        let files = self.context.options.files.clone();
        self.start_job(async move {
            files.discard_upload(&partial).await;
            Done::Nothing
        });
    }

    fn end_upload(&mut self, key: SessionKey, end: End) {
        match end {
            // Already counted and logged when the file was stored.
            End::Complete => drop(self.give_up(key)),
            End::ClientError { .. } => self.abort_upload(key, "client_error"),
            End::Idle => self.abort_upload(key, "idle"),
            End::TooLarge => {
                self.abort_upload(key, "too_large");
                self.send_error(key, ErrorCode::DiskFull, "the file is too large for this server");
            }
            End::BlockTooLong => {
                self.abort_upload(key, "malformed");
                let message = "the block exceeds the negotiated block size";
                self.send_error(key, ErrorCode::IllegalOperation, message);
            }
        }
    }

    /// Gives an upload up, and logs and counts it under the name `end`.
    fn abort_upload(&mut self, key: SessionKey, end: &str) {
        if let Some(running) = self.give_up(key) {
            let (spec, bytes) = (&running.partial.spec, running.upload.bytes());
            info!(peer = %key.peer(), file = spec.path.as_str(), bytes, end, "upload aborted");
            self.metrics.tftp_uploaded(spec, bytes, end);
        }
    }
}

fn terms_of(spec: &UploadSpec, bytes_max: u64) -> UploadParams {
    UploadParams {
        block_size: spec.block_size,
        window_size: spec.window_size,
        timeout: (spec.timeout_ms > 0).then(|| Duration::from_millis(spec.timeout_ms.into())),
        has_oack: !spec.oack.is_empty(),
        bytes_max,
    }
}

fn exists_already() -> Refusal {
    let message = "the file already exists and may not be overwritten";
    Refusal::new(ErrorCode::FileExists, message, "exists")
}

fn not_stored(error: &PutError) -> Refusal {
    let (code, message) = match error {
        PutError::Exists => return exists_already(),
        PutError::OfSource(why) => (ErrorCode::AccessViolation, why.as_str()),
        PutError::Faulty(reason) => (ErrorCode::NotDefined, reason.as_str()),
        PutError::TooLarge { .. } | PutError::TooManyFiles { .. } => {
            (ErrorCode::DiskFull, "the server's storage limit is reached")
        }
        PutError::Store(ContentError::DiskFull { .. }) => (
            ErrorCode::DiskFull,
            "the server's disk is full: free some space there",
        ),
        PutError::SizeDiffers { .. } => (
            ErrorCode::NotDefined,
            "the size of the file differs from the declared tsize",
        ),
        PutError::Receive(_)
        | PutError::HashDiffers { .. }
        | PutError::OfAnother
        | PutError::Store(_)
        | PutError::NoQuorum { .. }
        | PutError::Propose(_) => (
            ErrorCode::NotDefined,
            "the file could not be stored now: send it again",
        ),
    };
    Refusal::new(code, message, "not_stored")
}
