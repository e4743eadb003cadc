//! Opens a download: resolves the file, fetches its content if needed, negotiates the options, and commits the session.
//! No packet is sent before that.

use std::borrow::Cow;

use base::error_chain;
use bytes::Bytes;
use replication::{ProposeError, RulesInForce};
use tftp_core::netascii;
use tftp_core::packet::{self, ErrorCode, Limits, Negotiated, Request};
use tftp_core::path::FilePath;
use tftp_core::refusal::Refusal;
use tftp_core::state::{Command, ContentHash, NewSession, Outcome, SessionId, SessionKey, TransferMode};
use tracing::warn;

use crate::files::RenderedContent;
use crate::requests::LiveSettings;
use crate::rules::boot::BootFault;
use crate::rules::names::map_file::NameRequest;
use crate::rules::names::{Login, Resolution, RuleSettings};
use crate::rules::template::TemplateRequest;
use crate::rules::templates::RenderError;
use crate::rules::uploads::transfer_mode;
use crate::tftp::mtu::unfragmented_block_max;
use crate::tftp::socket::is_broadcast_or_multicast;
use crate::tftp::{Context, volatile};

/// Source ports whose requests are ignored. Their services (echo, qotd, chargen, DNS, TFTP, NTP) respond to anything,
/// so a forged request would start a packet loop (CVE-2024-2169). Port 0 cannot receive a response.
const LOOP_PORTS: [u16; 7] = [0, 7, 17, 19, 53, 69, 123];
/// Maximum number of attempts to open a file that keeps being replaced meanwhile.
const REOPEN_MAX: usize = 3;

/// A read request after name resolution.
#[derive(Debug, Clone)]
pub(crate) struct ReadRequest {
    pub(crate) key: SessionKey,
    /// The request as the client sent it.
    pub(crate) request: Request,
    pub(crate) path: FilePath,
    pub(crate) mode: TransferMode,
    /// The settings of the matching name rules.
    terms: RuleSettings,
}

/// The outcome of opening a session.
pub(crate) enum Opened {
    /// A quorum has the session.
    Session {
        id: SessionId,
        /// The negotiated parameters of the session.
        fixed: NewSession,
        /// The bytes to send, if they are not in the content store.
        inline: Option<Bytes>,
    },
    /// A session limit is reached. The caller evicts idle sessions or sends `refusal`.
    Full {
        /// Whether the per-client limit was reached, as opposed to the group's.
        of_client: bool,
        /// The ERROR to send if no session can be evicted.
        refusal: Refusal,
    },
    /// The disk has no room for the session's log entry.
    LogFull,
    /// The request is refused with this ERROR.
    Refused(Refusal),
    /// Send nothing, so that the client retries: this member lost leadership, or the outcome is unknown.
    Nothing,
}

impl Opened {
    pub(crate) fn full(of_client: bool) -> Self {
        let whose = if of_client {
            "from this client"
        } else {
            "on this server"
        };
        let message = format!("too many transfers {whose}: try again later");
        let refusal = Refusal::new(ErrorCode::NotDefined, message, "busy");
        Self::Full { of_client, refusal }
    }
}

/// Where a download is recorded.
enum Record {
    /// In the log, with the stored content of a template.
    Log(Option<RenderedContent>),
    /// In memory, with the bytes of a template.
    Volatile(Option<Bytes>),
}

/// Whether the server may respond to a request between these addresses at all.
pub(crate) fn may_respond(key: &SessionKey) -> bool {
    // RFC 1123 §4.2.3.5: a request to a broadcast address is silently ignored.
    !is_broadcast_or_multicast(key.local().ip()) && !LOOP_PORTS.contains(&key.peer().port())
}

/// Validates a read request and resolves its name to a file.
pub(crate) fn check(
    context: &Context,
    key: SessionKey,
    request: &Request,
    _: &RulesInForce,
) -> Result<ReadRequest, Refusal> {
    let mode = transfer_mode(&request.mode)?;
    let (path, terms) = resolve(context, key, request, &[])?;
    Ok(ReadRequest {
        key,
        request: request.clone(),
        path,
        mode,
        terms,
    })
}

/// Resolves a request as if the templates that have `declined` it did not exist.
fn resolve(
    context: &Context,
    key: SessionKey,
    request: &Request,
    declined: &[FilePath],
) -> Result<(FilePath, RuleSettings), Refusal> {
    let asked = NameRequest::read(&request.path, key.client(), false);
    let naming = &context.settings().naming;
    let named = context
        .replica
        .local(|state| naming.resolve(state, asked, &Login::default(), declined, &mut |_| {}));
    match named.unless_uncached(|path| context.options.files.is_upstream(path)) {
        Resolution::File(path, terms) => Ok((path, terms)),
        Resolution::Refused => {
            let message = "access to this file is denied";
            Err(Refusal::new(ErrorCode::AccessViolation, message, "refused"))
        }
        Resolution::Missing(Some(path)) => Err(missing(context, &path)),
        // An invalid file name has the code of a missing file, so that boot loaders try their next name.
        Resolution::Missing(None) => Err(match tftp_core::path::why_invalid(&request.path) {
            Some(why) => Refusal::new(ErrorCode::FileNotFound, why, "not_found"),
            None => not_found(),
        }),
    }
}

fn not_found() -> Refusal {
    Refusal::new(ErrorCode::FileNotFound, "file not found", "not_found")
}

/// The ERROR for a missing file. On an edge cache it explains the cache miss.
fn missing(context: &Context, path: &FilePath) -> Refusal {
    let absent = context.options.absent.as_ref();
    match absent.and_then(|absent| absent(path)) {
        Some(why) => Refusal::new(ErrorCode::NotDefined, why, "not_cached"),
        None => not_found(),
    }
}

/// Closes the `evicted` sessions, then opens the session for a request.
pub(crate) async fn open(
    context: &Context,
    term: u64,
    mut wanted: ReadRequest,
    evicted: Vec<SessionId>,
) -> Opened {
    let key = wanted.key;
    if !evicted.is_empty() {
        let close = Command::Close { sessions: evicted };
        if let Err(error) = context.replica.propose(close).await {
            return uncommitted(context, key, &error);
        }
    }
    for _ in 0..REOPEN_MAX {
        let (fixed, rendered) = match agree(context, &mut wanted).await {
            Ok((fixed, Record::Log(rendered))) => (fixed, rendered),
            Ok((fixed, Record::Volatile(inline))) => {
                let id = context.volatile.open(term, &fixed, inline.clone()).await;
                return id.map_or(Opened::Nothing, |id| Opened::Session { id, fixed, inline });
            }
            Err(refusal) => return Opened::Refused(refusal),
        };
        let (session, sessions_max) = (fixed.clone(), context.settings().declared.limits.sessions_max);
        let sessions_per_client_max = context.settings().declared.limits.sessions_per_client_max;
        let command = match &rendered {
            None => Command::Open {
                session,
                sessions_max,
                sessions_per_client_max,
            },
            Some(rendered) => Command::OpenMade {
                session,
                content_size: rendered.size,
                sessions_max,
                sessions_per_client_max,
            },
        };
        match context.replica.propose(command).await {
            Ok(Outcome::Opened { id }) => {
                context.volatile.set_log_unsettled(false);
                let inline = None;
                return Opened::Session { id, fixed, inline };
            }
            Ok(Outcome::TooManySessions) => return Opened::full(false),
            Ok(Outcome::TooManySessionsOfClient) => return Opened::full(true),
            // The file was replaced or removed meanwhile, so look it up again.
            Ok(_) => {}
            Err(ProposeError::StorageFull) => return Opened::LogFull,
            Err(error) => return uncommitted(context, key, &error),
        }
    }
    // The file was replaced on every attempt. Drop the request so that the client retries; "not found" would make a
    // boot loader move on to its next file name.
    Opened::Nothing
}

fn uncommitted(context: &Context, key: SessionKey, error: &ProposeError) -> Opened {
    context.volatile.set_log_unsettled(true);
    warn!(
        peer = %key.peer(), %error,
        "could not commit a session to the Raft log; dropping the request so that the client retries"
    );
    Opened::Nothing
}

/// The largest block and window for a transfer in either direction, of a file with `file_len` bytes.
pub(crate) fn limits(
    settings: &LiveSettings,
    key: SessionKey,
    terms: &RuleSettings,
    file_len: u64,
) -> Limits {
    let declared = &settings.declared.limits;
    let block_size_max = terms.block_size_max.unwrap_or(declared.block_size_max);
    Limits {
        block_size_max: unfragmented_block_max(settings, key.peer()).min(block_size_max),
        window_size_max: terms.window_size_max.unwrap_or(declared.window_size_max),
        file_len,
    }
}

/// The request without the options that the name rules ignore.
pub(crate) fn without_ignored_options<'a>(request: &'a Request, terms: &RuleSettings) -> Cow<'a, Request> {
    let mut filtered = Cow::Borrowed(request);
    for ignored in &terms.ignored_options {
        let options = &mut filtered.to_mut().options;
        options.retain(|option| !option.name.eq_ignore_ascii_case(ignored));
    }
    filtered
}

impl ReadRequest {
    /// Whether this is a retransmission of the session's request, judged by whether it would get the same OACK. The
    /// port alone cannot tell: boot ROMs request first the size and then the file from the same port, and reject an OACK
    /// with options that they did not request.
    pub(crate) fn repeats(&self, context: &Context, fixed: &NewSession) -> bool {
        (&self.path, self.mode) == (&fixed.path, fixed.mode)
            && self.negotiate(context, fixed.size).oack.unwrap_or_default() == fixed.oack
    }

    /// Renders the file for this client, if the name rules mark it as a template, or generates a boot script. If the
    /// template declines the request, the rules' next name takes its place here. Returns `None` for a stored file.
    pub(super) async fn render(&mut self, context: &Context) -> Result<Option<Bytes>, Refusal> {
        let (key, mut declined) = (self.key, Vec::new());
        while self.terms.tables.is_some() || self.terms.generated.is_some() {
            let asked = TemplateRequest::new(&self.request.path, key.client(), Some(key.local().ip()));
            let (naming, files) = (context.settings().naming.clone(), &context.options.files);
            if let Some(generated) = &self.terms.generated {
                let bytes = naming.generate(files, (&self.path, generated), &asked, true);
                return bytes.await.map(Some).map_err(boot_refusal);
            }
            match naming.render(files, &self.path, &self.terms, &asked).await {
                Ok(bytes) => return Ok(Some(bytes)),
                Err(RenderError::Declined(_)) => declined.push(self.path.clone()),
                Err(error) => return Err(Refusal::new(ErrorCode::NotDefined, error.to_string(), "not_made")),
            }
            (self.path, self.terms) = resolve(context, key, &self.request, &declined)?;
        }
        Ok(None)
    }

    /// The content and size of the stored file.
    pub(super) fn stored(&self, context: &Context) -> Result<(ContentHash, u64), Refusal> {
        let file = context.replica.local(|state| state.lookup(&self.path));
        let file = file.ok_or_else(|| missing(context, &self.path))?;
        Ok((file.content, file.size))
    }

    /// Negotiates the options for rendered `bytes`. Also returns them as they are sent.
    pub(super) fn inline_session(&self, context: &Context, mut bytes: Bytes) -> (NewSession, Bytes) {
        let content = ContentHash::of(&bytes);
        if self.mode == TransferMode::Netascii {
            let mut text = Vec::new();
            netascii::encode(&bytes, &mut text);
            bytes = text.into();
        }
        (self.session(context, content, bytes.len() as u64), bytes)
    }

    /// Negotiates the options for content that has `size` bytes on the wire.
    pub(super) fn session(&self, context: &Context, content: ContentHash, size: u64) -> NewSession {
        let agreed = self.negotiate(context, size);
        NewSession {
            key: self.key,
            path: self.path.clone(),
            content,
            mode: self.mode,
            size,
            block_size: agreed.block_size,
            window_size: agreed.window_size,
            timeout_ms: agreed.timeout.map_or(0, |seconds| u32::from(seconds) * 1000),
            oack: agreed.oack.unwrap_or_default(),
        }
    }

    /// Logs why the file's content cannot be read, and returns the ERROR for the client.
    pub(super) fn unreadable(&self, error: impl std::fmt::Display) -> Refusal {
        let (path, error) = (self.path.as_str(), error.to_string());
        warn!(
            path,
            error, "a file's content cannot be read; the TFTP client is told to try again later"
        );
        let message = "the file cannot be read now: try again later";
        Refusal::new(ErrorCode::NotDefined, message, "unreadable")
    }

    fn negotiate(&self, context: &Context, file_len: u64) -> Negotiated {
        let limits = limits(&context.settings(), self.key, &self.terms, file_len);
        let request = without_ignored_options(&self.request, &self.terms);
        packet::negotiate(&request.options, &limits)
    }
}

/// Looks up the file, renders it if it is a template, fetches its content if needed, and negotiates the options.
async fn agree(context: &Context, wanted: &mut ReadRequest) -> Result<(NewSession, Record), Refusal> {
    let (key, store, files) = (wanted.key, &context.options.store, &context.options.files);
    let rendered = match wanted.render(context).await? {
        Some(bytes) if bytes.len() <= volatile::RENDERED_BYTES_MAX && context.volatile.admit(&key) => {
            let (fixed, bytes) = wanted.inline_session(context, bytes);
            return Ok((fixed, Record::Volatile(Some(bytes))));
        }
        Some(bytes) => Some(store_rendered(context, wanted, bytes).await?),
        None => None,
    };
    let (content, mut size) = match &rendered {
        Some(rendered) => (rendered.content, rendered.size),
        None => wanted.stored(context)?,
    };
    let is_text = wanted.mode == TransferMode::Netascii;
    // The conversion reads the whole content, and may find that it is damaged.
    if !store.contains(&content) || (is_text && store.netascii(content).await.is_err()) {
        let fetched = files.ensure(content).await;
        fetched.map_err(|error| wanted.unreadable(error))?;
    }
    if is_text {
        let converted = store.netascii(content).await;
        size = converted.map_err(|error| wanted.unreadable(error))?;
    }
    let record = match rendered {
        None if size <= volatile::FILE_BYTES_MAX && context.volatile.admit(&key) => Record::Volatile(None),
        rendered => Record::Log(rendered),
    };
    Ok((wanted.session(context, content, size), record))
}

fn boot_refusal(fault: BootFault) -> Refusal {
    match fault {
        BootFault::Unavailable(why) => Refusal::new(ErrorCode::NotDefined, why, "busy"),
        BootFault::Refused(why) => Refusal::new(ErrorCode::AccessViolation, why, "refused"),
        BootFault::Faulty(why) => Refusal::new(ErrorCode::NotDefined, why, "not_made"),
    }
}

/// Stores a rendered template on a quorum.
async fn store_rendered(
    context: &Context,
    wanted: &ReadRequest,
    bytes: Bytes,
) -> Result<RenderedContent, Refusal> {
    context.replica.expect_commit();
    let stored = context.options.files.store_rendered(bytes).await;
    stored.map_err(|error| {
        let (path, reason) = (wanted.path.as_str(), error_chain(&error));
        warn!(peer = %wanted.key.peer(), path, reason, "could not store a rendered template");
        Refusal::new(ErrorCode::NotDefined, reason, "not_made")
    })
}
