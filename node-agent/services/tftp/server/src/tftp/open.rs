//! Opens a download: resolves the file, fetches its content if needed, negotiates the options, and commits the session.
//! No packet is sent before that.

use std::sync::Arc;

use base::error_chain;
use bytes::Bytes;
use replication::{ProposeError, RulesInForce};
use tftp_core::netascii;
use tftp_core::packet::{self, ErrorCode, Mode, Request};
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
use crate::tftp::mtu::unfragmented_block_max;
use crate::tftp::socket::is_broadcast_or_multicast;
use crate::tftp::{Context, volatile};

/// Source ports whose requests are ignored. Their services (echo, qotd, chargen, DNS, TFTP, NTP) respond to anything,
/// so a forged request would start a packet loop (CVE-2024-2169). Port 0 cannot receive a response.
const LOOP_PORTS: [u16; 7] = [0, 7, 17, 19, 53, 69, 123];
/// Maximum number of attempts to open a file that keeps being replaced meanwhile.
const REOPEN_MAX: usize = 3;

/// A read request after name resolution.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReadRequest {
    pub(crate) path: FilePath,
    pub(crate) mode: TransferMode,
    /// The settings of the matching name rules.
    pub(crate) terms: RuleSettings,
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
    check_without(context, key, request, &[])
}

/// Like [`check`], as if the templates that have `declined` the request did not exist.
fn check_without(
    context: &Context,
    key: SessionKey,
    request: &Request,
    declined: &[FilePath],
) -> Result<ReadRequest, Refusal> {
    let mode = match &request.mode {
        Mode::Octet => TransferMode::Octet,
        Mode::Netascii => TransferMode::Netascii,
        Mode::Mail | Mode::Unknown(_) => {
            let message = "mode not supported: use octet or netascii";
            return Err(Refusal::new(ErrorCode::IllegalOperation, message, "bad_mode"));
        }
    };
    let asked = NameRequest::read(&request.path, key.client(), false);
    let naming = &context.settings().naming;
    let named = context
        .replica
        .local(|state| naming.resolve(state, asked, &Login::default(), declined, &mut |_| {}));
    match named.unless_uncached(|path| context.options.files.is_upstream(path)) {
        Resolution::File(path, terms) => Ok(ReadRequest { path, mode, terms }),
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
pub(super) fn missing(context: &Context, path: &FilePath) -> Refusal {
    let absent = context.options.absent.as_ref();
    match absent.and_then(|absent| absent(path)) {
        Some(why) => Refusal::new(ErrorCode::NotDefined, why, "not_cached"),
        None => not_found(),
    }
}

/// Closes the `evicted` sessions, then opens the session for `request`.
pub(crate) async fn open(
    context: Arc<Context>,
    term: u64,
    key: SessionKey,
    request: Request,
    wanted: ReadRequest,
    evicted: Vec<SessionId>,
) -> Opened {
    if !evicted.is_empty() {
        let close = Command::Close { sessions: evicted };
        if let Err(error) = context.replica.propose(close).await {
            return uncommitted(&context, key, &error);
        }
    }
    for _ in 0..REOPEN_MAX {
        let (fixed, rendered) = match agree(&context, key, &request, &wanted).await {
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
                return Opened::Session {
                    id,
                    fixed,
                    inline: None,
                };
            }
            Ok(Outcome::TooManySessions) => return Opened::full(false),
            Ok(Outcome::TooManySessionsOfClient) => return Opened::full(true),
            // The file was replaced or removed meanwhile, so look it up again.
            Ok(_) => {}
            Err(ProposeError::StorageFull) => return Opened::LogFull,
            Err(error) => return uncommitted(&context, key, &error),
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

fn negotiate(
    options: &LiveSettings,
    key: SessionKey,
    request: &Request,
    terms: &RuleSettings,
    file_len: u64,
) -> packet::Negotiated {
    let (block_size_max, window_size_max) = sizes_max(options, key, terms);
    let limits = packet::Limits {
        block_size_max,
        window_size_max,
        file_len,
    };
    packet::negotiate(&without_ignored_options(request, terms).options, &limits)
}

/// The largest block, in bytes, and the largest window, in blocks, for a transfer in either direction.
pub(crate) fn sizes_max(options: &LiveSettings, key: SessionKey, terms: &RuleSettings) -> (u16, u16) {
    let block_size_max = terms
        .block_size_max
        .unwrap_or(options.declared.limits.block_size_max);
    (
        unfragmented_block_max(options, key.peer()).min(block_size_max),
        terms
            .window_size_max
            .unwrap_or(options.declared.limits.window_size_max),
    )
}

/// Returns a copy of the request without the options that the name rules ignore.
pub(crate) fn without_ignored_options(request: &Request, terms: &RuleSettings) -> Request {
    let (mut filtered, ignored) = (request.clone(), &terms.ignored_options);
    filtered
        .options
        .retain(|option| !ignored.contains(&option.name.to_ascii_lowercase()));
    filtered
}

/// Whether `request` is a retransmission of the session's request, judged by whether it would get the same OACK. The
/// port alone cannot tell: boot ROMs request first the size and then the file from the same port, and reject an OACK
/// with options that they did not request.
pub(crate) fn is_agreed(
    options: &LiveSettings,
    request: &Request,
    terms: &RuleSettings,
    fixed: &NewSession,
) -> bool {
    let agreed = negotiate(options, fixed.key, request, terms, fixed.size);
    agreed.oack.unwrap_or_default() == fixed.oack
}

/// Looks up the file, renders it if it is a template, fetches its content if needed, and negotiates the options.
async fn agree(
    context: &Context,
    key: SessionKey,
    request: &Request,
    wanted: &ReadRequest,
) -> Result<(NewSession, Record), Refusal> {
    let (wanted, bytes) = render(context, key, request, wanted).await?;
    let ReadRequest { path, mode, .. } = &wanted;
    let rendered = match bytes {
        Some(mut bytes) if bytes.len() <= volatile::RENDERED_BYTES_MAX && context.volatile.admit(&key) => {
            let content = ContentHash::of(&bytes);
            if *mode == TransferMode::Netascii {
                let mut text = Vec::new();
                netascii::encode(&bytes, &mut text);
                bytes = text.into();
            }
            let fixed = new_session(context, key, request, &wanted, (content, bytes.len() as u64));
            return Ok((fixed, Record::Volatile(Some(bytes))));
        }
        Some(bytes) => Some(store_rendered(context, key, path, bytes).await?),
        None => None,
    };
    let file = || context.replica.local(|state| state.lookup(path));
    let stored = rendered
        .as_ref()
        .map(|rendered| (rendered.content, rendered.size));
    let stored = stored.or_else(|| file().map(|file| (file.content, file.size)));
    let (content, size) = stored.ok_or_else(|| missing(context, path))?;
    let unreadable = |error: String| unreadable(path, &error);
    let store = &context.options.store;
    // The conversion reads the whole content, and may find that it is damaged.
    if !store.contains(&content)
        || (*mode == TransferMode::Netascii && store.netascii(content).await.is_err())
    {
        context
            .options
            .files
            .ensure(content)
            .await
            .map_err(|error| unreadable(error.to_string()))?;
    }
    let size = match mode {
        TransferMode::Octet => size,
        TransferMode::Netascii => store
            .netascii(content)
            .await
            .map_err(|error| unreadable(error.to_string()))?,
    };
    let record = match rendered {
        None if size <= volatile::FILE_BYTES_MAX && context.volatile.admit(&key) => Record::Volatile(None),
        rendered => Record::Log(rendered),
    };
    Ok((
        new_session(context, key, request, &wanted, (content, size)),
        record,
    ))
}

/// Negotiates the options for content that has `size` bytes on the wire.
pub(super) fn new_session(
    context: &Context,
    key: SessionKey,
    request: &Request,
    wanted: &ReadRequest,
    (content, size): (ContentHash, u64),
) -> NewSession {
    let agreed = negotiate(&context.settings(), key, request, &wanted.terms, size);
    NewSession {
        key,
        path: wanted.path.clone(),
        content,
        mode: wanted.mode,
        size,
        block_size: agreed.block_size,
        window_size: agreed.window_size,
        timeout_ms: agreed.timeout.map_or(0, |seconds| u32::from(seconds) * 1000),
        oack: agreed.oack.unwrap_or_default(),
    }
}

/// Logs why a file's content cannot be read, and returns the ERROR for the client.
pub(super) fn unreadable(path: &FilePath, error: &str) -> Refusal {
    warn!(
        path = path.as_str(),
        error, "a file's content cannot be read; the TFTP client is told to try again later"
    );
    Refusal::new(
        ErrorCode::NotDefined,
        "the file cannot be read now: try again later",
        "unreadable",
    )
}

/// Renders the file for this client, if the name rules mark it as a template, or generates a boot script. If the template declines the request, the
/// rules' next name takes its place. Returns the file that the client gets, with its bytes if it is a template.
pub(super) async fn render(
    context: &Context,
    key: SessionKey,
    request: &Request,
    wanted: &ReadRequest,
) -> Result<(ReadRequest, Option<Bytes>), Refusal> {
    let (mut wanted, mut declined) = (wanted.clone(), Vec::new());
    while wanted.terms.tables.is_some() || wanted.terms.generated.is_some() {
        let asked = TemplateRequest::new(&request.path, key.client(), Some(key.local().ip()));
        let (naming, files) = (context.settings().naming.clone(), &context.options.files);
        if let Some(generated) = &wanted.terms.generated {
            let bytes = naming
                .generate(files, (&wanted.path, generated), &asked, true)
                .await;
            return Ok((wanted, Some(bytes.map_err(boot_refusal)?)));
        }
        match naming.render(files, &wanted.path, &wanted.terms, &asked).await {
            Ok(bytes) => return Ok((wanted, Some(bytes))),
            Err(RenderError::Declined(_)) => declined.push(wanted.path),
            Err(error) => return Err(Refusal::new(ErrorCode::NotDefined, error.to_string(), "not_made")),
        }
        wanted = check_without(context, key, request, &declined)?;
    }
    Ok((wanted, None))
}

fn boot_refusal(fault: BootFault) -> Refusal {
    match fault {
        BootFault::Unavailable(why) => Refusal::new(ErrorCode::NotDefined, why, "busy"),
        BootFault::Refused(why) => Refusal::new(ErrorCode::AccessViolation, why, "refused"),
        BootFault::Faulty(why) => Refusal::new(ErrorCode::NotDefined, why, "not_made"),
    }
}

/// Stores the rendered template `path` on a quorum.
async fn store_rendered(
    context: &Context,
    key: SessionKey,
    path: &FilePath,
    bytes: Bytes,
) -> Result<RenderedContent, Refusal> {
    context.replica.expect_commit();
    context
        .options
        .files
        .store_rendered(bytes)
        .await
        .map_err(|error| {
            let reason = error_chain(&error);
            warn!(peer = %key.peer(), path = path.as_str(), reason, "could not store a rendered template");
            Refusal::new(ErrorCode::NotDefined, reason, "not_made")
        })
}
