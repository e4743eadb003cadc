//! Checks exactly-once semantics: each record of a log is extracted once, and each journal entry is appended once,
//! while clients retry idempotent requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use kv_api::{ApiResponse, Operation, RequestOptions, Ticket, Value};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::clients::{session, text};
use crate::member::{Machine, MemberHandles, NoAnswer, Reply};
use crate::world::{World, lock};

/// Callers that take records, and clients that append entries.
const CALLERS: u64 = 3;
const APPENDERS: u64 = 2;
const SERVER: &str = "server";
const JOURNAL: &str = "journal";
const PAUSE: Duration = Duration::from_millis(60);
const TIMEOUT: Duration = Duration::from_millis(500);
const ANSWER_WITHIN: Duration = Duration::from_secs(6);
/// How long a request at the end of the simulation may take.
const DEADLINE: Duration = Duration::from_secs(40);
/// How many of the last lines a caller's copy of the log may lack.
const OLDER_MAX: usize = 12;
/// One in so many copies lacks its first lines.
const BEGINNING_LOST: u32 = 3;
/// A copy without its first lines has at least so many lines that were handed out before.
const KNOWN_LINES: usize = 20;
/// Number of entries in one page of the journal.
const PAGE: usize = 50;

/// What is known of the log and of the journal.
#[derive(Default)]
pub(crate) struct Records {
    /// All lines of the server's log.
    lines: Mutex<Vec<String>>,
    /// The indexes of the lines that were handed out.
    handed: Mutex<BTreeSet<usize>>,
    /// The journal entries that any client has seen, by index.
    entries: Mutex<BTreeMap<u64, String>>,
    /// Entries whose append was reported as definitely failed.
    never: Mutex<BTreeSet<String>>,
}

impl Records {
    pub(crate) fn handed_out(&self) -> usize {
        lock(&self.handed).len()
    }

    pub(crate) fn entries(&self) -> usize {
        lock(&self.entries).len()
    }
}

/// Starts the callers, the clients that append, and a reader of the journal.
pub(crate) fn start(world: &Arc<World>) -> Vec<tokio::task::JoinHandle<()>> {
    let mut tasks = Vec::new();
    for number in 0..CALLERS {
        tasks.push(tokio::task::spawn_local(call(world.clone(), number)));
    }
    for number in 0..APPENDERS {
        tasks.push(tokio::task::spawn_local(append(world.clone(), number)));
    }
    tasks.push(tokio::task::spawn_local(read_along(world.clone())));
    tasks
}

/// The definite outcome of a request.
#[derive(Debug)]
pub(crate) enum DefiniteOutcome {
    Answer(Box<ApiResponse>),
    /// The request's object does not exist, for example its lease.
    NotThere,
}

/// Sends an idempotent request to one member after another until its outcome is definite: a response, or that its
/// target does not exist. Returns `None` if the session is lost.
pub(crate) async fn certain(
    world: &World,
    rng: &mut StdRng,
    request: (u64, u64),
    ask: impl AsyncFn(&Machine, RequestOptions) -> Reply,
) -> Option<DefiniteOutcome> {
    let mut first = true;
    loop {
        let machine: &Machine = &world.machines[rng.random_range(0..world.machines.len())];
        let terms = RequestOptions {
            request: Some(Ticket {
                session: request.0,
                seq: request.1,
            }),
            first,
            timeout: Some(TIMEOUT),
            ..RequestOptions::default()
        };
        match ask(machine, terms).await {
            Reply::Answer(answer) if !answer.unknown => {
                return Some(DefiniteOutcome::Answer(Box::new(answer)));
            }
            Reply::Refused(404, _) => return Some(DefiniteOutcome::NotThere),
            Reply::Refused(410, why) => {
                world.broke(format!("session {} was refused: {why}", request.0));
                return None;
            }
            Reply::Refused(..) | Reply::NoAnswer(NoAnswer::Closed) => {}
            Reply::Answer(_) | Reply::NoAnswer(_) => first = false,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn extract(machine: &Machine, copy: String, terms: RequestOptions, within: Duration) -> Reply {
    let asked = machine.ask(within, move |inside: MemberHandles| {
        let extract = Operation::Extract {
            server: SERVER.into(),
            log: Value::from(copy.as_str()),
            position: kv_api::LogPosition::Unknown,
            whole_lines: false,
        };
        Box::pin(async move { inside.front.perform(extract, &terms).await })
    });
    asked.await.into()
}

/// Lets the log grow, and asks for the new records in copies of it.
async fn call(world: Arc<World>, number: u64) {
    let mut rng = StdRng::seed_from_u64(world.plan.seed ^ (0x10 + number) << 32);
    let Some(session) = session(&world, &mut rng).await else {
        return;
    };
    for seq in 1.. {
        if world.stopped() {
            return;
        }
        let copy = copy(&world, &mut rng);
        let ask = async |machine: &Machine, terms: RequestOptions| {
            extract(machine, copy.lines.concat(), terms, ANSWER_WITHIN).await
        };
        match certain(&world, &mut rng, (session, seq), ask).await {
            Some(DefiniteOutcome::Answer(answer)) => {
                take(&world, &copy, &answer, &format!("caller {number}"))
            }
            Some(refused) => world.broke(format!("caller {number} was answered {refused:?}")),
            None => return,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A caller's copy of the log.
struct LogCopy {
    /// How many of the log's first lines it lacks.
    lacks: usize,
    lines: Vec<String>,
}

/// Lets the log grow, and copies it without some of its last lines, or of its first ones.
fn copy(world: &World, rng: &mut StdRng) -> LogCopy {
    let known = lock(&world.records.handed).last().map_or(0, |last| last + 1);
    let mut lines = lock(&world.records.lines);
    for _ in 0..rng.random_range(0..4) {
        let line = match rng.random_range(0..4) {
            0 => "again\n".to_owned(),
            _ => format!("line {}\n", lines.len()),
        };
        lines.push(line);
    }
    let older = rng.random_range(0..OLDER_MAX).saturating_sub(OLDER_MAX / 2);
    let end = lines.len().saturating_sub(older);
    let most = known.min(end).saturating_sub(KNOWN_LINES);
    let lacks = if rng.random_ratio(1, BEGINNING_LOST) && most > 0 {
        rng.random_range(0..most)
    } else {
        0
    };
    LogCopy {
        lacks,
        lines: lines[lacks..end].to_vec(),
    }
}

/// Records the lines that a response hands out. A timeout hands out none, nor does a truncated copy that cannot be placed.
fn take(world: &World, LogCopy { lacks, lines }: &LogCopy, answer: &ApiResponse, who: &str) {
    if answer.timeout || (*lacks > 0 && answer.reason.is_some()) {
        return;
    }
    let start = answer.start.and_then(|start| usize::try_from(start).ok());
    let Some(new) = start.and_then(|start| lines.get(start..)) else {
        return world.broke(format!(
            "{who} sent {} lines, and was answered {answer:?}",
            lines.len()
        ));
    };
    if answer.gap || new.concat() != text(&answer.value) {
        world.broke(format!(
            "{who} sent {} lines, and was answered {answer:?}",
            lines.len()
        ));
    }
    let mut handed = lock(&world.records.handed);
    for place in lines.len() - new.len()..lines.len() {
        let place = lacks + place;
        if !handed.insert(place) {
            world.broke(format!(
                "{who} was handed record {place}, as another one was before"
            ));
        }
    }
}

/// Appends one entry after the other.
async fn append(world: Arc<World>, number: u64) {
    let mut rng = StdRng::seed_from_u64(world.plan.seed ^ (0x20 + number) << 32);
    let Some(session) = session(&world, &mut rng).await else {
        return;
    };
    for seq in 1.. {
        if world.stopped() {
            return;
        }
        let entry = format!("{number}-{seq}");
        let ask = async |machine: &Machine, terms: RequestOptions| {
            let append = Operation::Append {
                journal: JOURNAL.into(),
                value: Value::from(entry.as_str()),
            };
            let asked = machine.ask(ANSWER_WITHIN, move |inside: MemberHandles| {
                Box::pin(async move { inside.front.perform(append, &terms).await })
            });
            Reply::from(asked.await)
        };
        match certain(&world, &mut rng, (session, seq), ask).await {
            Some(DefiniteOutcome::Answer(answer)) if answer.timeout => {
                lock(&world.records.never).insert(entry);
            }
            Some(DefiniteOutcome::Answer(answer)) if answer.index.is_some() => {
                agree(&world, answer.index.unwrap_or_default(), &entry, "its client");
            }
            Some(other) => world.broke(format!("entry {entry} was answered {other:?}")),
            None => return,
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Checks that all clients see the same text in an entry.
fn agree(world: &World, index: u64, text: &str, who: &str) {
    let mut entries = lock(&world.records.entries);
    let known = entries.entry(index).or_insert_with(|| text.to_owned());
    if known != text {
        world.broke(format!("entry {index} is {known:?}, and to {who} {text:?}"));
    }
}

/// Reads a page of the journal. Returns `None` if the member does not respond.
async fn page(machine: &Machine, from: u64, terms: RequestOptions, within: Duration) -> Option<ApiResponse> {
    let entries = Operation::Entries {
        journal: JOURNAL.into(),
        from: Some(from),
        limit: PAGE,
    };
    let asked = machine.ask(within, move |inside: MemberHandles| {
        Box::pin(async move { inside.front.perform(entries, &terms).await })
    });
    match Reply::from(asked.await) {
        Reply::Answer(answer) if !answer.timeout => Some(answer),
        _ => None,
    }
}

/// Checks that the entries of a page are consecutive. Returns the index after the last one.
fn look(world: &World, answer: &ApiResponse, from: u64, who: &str) -> u64 {
    let mut next = from;
    for row in answer.entries.iter().flatten() {
        if row.index != Some(next) {
            world.broke(format!(
                "{who} shows entry {:?} where {next} comes next",
                row.index
            ));
        }
        agree(world, next, &text(&row.value), who);
        next += 1;
    }
    next
}

/// Reads the journal at one member after the other, without a quorum.
async fn read_along(world: Arc<World>) {
    let mut rng = StdRng::seed_from_u64(world.plan.seed ^ 0x30 << 32);
    let mut next = 1;
    while !world.stopped() {
        let machine = &world.machines[rng.random_range(0..world.machines.len())];
        let here = RequestOptions {
            local: true,
            ..RequestOptions::default()
        };
        // Entries that were seen are read again now and then.
        let from = u64::max(1, next - rng.random_range(0..next.min(10)));
        if let Some(answer) = page(machine, from, here, ANSWER_WITHIN).await {
            next = u64::max(next, look(&world, &answer, from, &machine.name));
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Checks at the end that every record was handed out, and that all members have every entry once.
pub(crate) async fn end(world: &World) {
    let copy = LogCopy {
        lacks: 0,
        lines: lock(&world.records.lines).clone(),
    };
    let blocking = RequestOptions {
        blocking: true,
        ..RequestOptions::default()
    };
    match extract(&world.machines[0], copy.lines.concat(), blocking, DEADLINE).await {
        Reply::Answer(answer) => take(world, &copy, &answer, "the last caller"),
        other => world.broke(format!("the last caller was answered {other:?}")),
    }
    let missing = {
        let handed = lock(&world.records.handed);
        (0..copy.lines.len()).find(|place| !handed.contains(place))
    };
    if let Some(place) = missing {
        world.broke(format!(
            "record {place} of {} was handed to no caller",
            copy.lines.len()
        ));
    }
    for machine in &world.machines {
        let mut next = 1;
        loop {
            let Some(answer) = page(machine, next, blocking, DEADLINE).await else {
                break world.broke(format!("{} does not show the journal", machine.name));
            };
            let from = next;
            next = look(world, &answer, from, &machine.name);
            if next == from {
                break;
            }
        }
        let known = lock(&world.records.entries)
            .last_key_value()
            .map_or(0, |(last, _)| *last);
        if next <= known {
            world.broke(format!("{} lacks entries from {next} on", machine.name));
        }
    }
    let (entries, never) = (lock(&world.records.entries), lock(&world.records.never));
    let mut seen = BTreeSet::new();
    for (index, text) in &*entries {
        if !seen.insert(text) {
            world.broke(format!("entry {index} is there twice: {text}"));
        }
        if never.contains(text) {
            world.broke(format!("entry {index} timed out, and is there: {text}"));
        }
    }
}
