//! `quorate-agent kv`: a command-line client of the key-value store.

mod command;
mod connect;
mod descendants;
mod locks;
mod restore;
mod streams;
mod users;

use std::io::{IsTerminal as _, Read as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, ensure};
use base::printable;
use cli::output;
use cli::table::last_column;
use cli::target::Target;
use kv_client::{CallOptions, Client, KvResponse, LogPosition};
use member::service::{Invocation, Job};

use command::{Command, Hold, HoldArgs, Lease};
use locks::AcquireOptions;

/// The service's commands of `quorate-agent`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum TopCommand {
    /// Read and change the key-value store.
    ///
    /// Exit status: 0 done, found or queued; 1 nothing changed or not found; 2 usage error; 3 timed out, and the
    /// request never takes effect; 4 outcome not known yet; 5 refused, or no member reached.
    Kv(Args),
}

impl Invocation for TopCommand {
    fn job(self: Box<Self>) -> Job {
        let Self::Kv(args) = *self;
        Job::with_code(run(args))
    }
}

/// The arguments of `quorate-agent kv`.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// The client URL of a member, instead of a local group. May be repeated.
    #[arg(long = "endpoint", value_name = "URL", conflicts_with_all = ["dir", "admin", "wait"], global = true)]
    endpoints: Vec<String>,
    /// The CA certificates to trust, PEM; by default those of the system.
    #[arg(long, value_name = "FILE", global = true)]
    ca_file: Option<PathBuf>,
    /// The name to verify in the members' certificates; by default the endpoint's host.
    #[arg(long, value_name = "NAME", global = true)]
    server_name: Option<String>,
    /// The client certificate, PEM, for a store that requires mTLS.
    #[arg(
        long,
        alias = "cert",
        value_name = "FILE",
        requires = "key_file",
        global = true
    )]
    cert_file: Option<PathBuf>,
    /// The private key of the client certificate, PEM.
    #[arg(
        long,
        alias = "key",
        value_name = "FILE",
        requires = "cert_file",
        global = true
    )]
    key_file: Option<PathBuf>,
    /// Do not require a quorum. Without one, reads return the member's possibly stale copy, and writes are queued on
    /// the member until a quorum stores them.
    #[arg(long, global = true)]
    local: bool,
    /// Wait for the response without a timeout.
    #[arg(long, global = true)]
    blocking: bool,
    /// The timeout in milliseconds; by default 1000, or more in a slow group.
    /// A request that times out never takes effect. With --local, a write
    /// is queued instead, by default after 50 ms.
    #[arg(long, value_name = "MS", conflicts_with = "blocking", global = true)]
    timeout_ms: Option<u32>,
    /// Print the whole response as JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

/// Exit status: nothing was changed, or nothing was found.
const EXIT_NOT_VALID: u8 = 1;
/// Exit status: the request timed out, and will never take effect.
const EXIT_TIMEOUT: u8 = 3;
/// Exit status: the outcome of the request is not known yet.
const EXIT_UNKNOWN: u8 = 4;
/// Exit status: the request was refused, or no member was reached.
const EXIT_FAILED: u8 = 5;

/// Runs the command. Errors are printed, and become an exit status.
pub(crate) async fn run(args: Args) -> anyhow::Result<ExitCode> {
    match execute(args).await {
        Ok(code) => Ok(code),
        Err(error) => {
            writeln!(output::stderr(), "quorate-agent: {error:#}")?;
            Ok(ExitCode::from(EXIT_FAILED))
        }
    }
}

async fn execute(args: Args) -> anyhow::Result<ExitCode> {
    let store = connect::connect(&args).await?;
    let client = store.client.clone();
    let terms = args.terms();
    let answer = match &args.command {
        Command::Get { key } => client.get(key, terms).await,
        Command::Set { key, value, lifetime } => {
            let value = given(value.as_deref())?;
            client.set_for(key, value, (*lifetime).into(), terms).await
        }
        Command::Range {
            prefix, after, limit, ..
        } => client.range(prefix, after.as_deref(), *limit, terms).await,
        Command::Txn { transaction } => {
            let json = String::from_utf8(given(transaction.as_deref())?);
            let json = json.context("the transaction is not valid UTF-8")?;
            client.transact(&json, terms).await
        }
        Command::Extract(copy) => extract(&client, copy, terms).await?,
        Command::Lease { command } => lease(&client, command, terms).await,
        Command::Swap {
            key,
            old,
            new,
            lifetime,
        } => {
            let new = given(Some(new))?;
            client.swap_for(key, old, new, (*lifetime).into(), terms).await
        }
        Command::Delete { key, recurse: false } => client.delete(key, terms).await,
        Command::Delete { key, recurse: true } => delete_all(&client, key, terms).await,
        Command::Outcome { ticket } => client.outcome(*ticket, terms).await,
        Command::Cancel { ticket } => client.cancel(*ticket, terms).await,
        Command::Append { journal, value } => client.append(journal, given(value.as_deref())?, terms).await,
        Command::Entries { journal, from, limit } => client.entries(journal, *from, *limit, terms).await,
        Command::Publish { address, message } => client.publish(address, given(message.as_deref())?).await,
        Command::Send { address, message } => client.send(address, given(message.as_deref())?, terms).await,
        Command::Reply { token, reply } => client.reply(token, given(reply.as_deref())?).await,
        Command::Watch {
            prefix,
            exact,
            from,
            count,
        } => {
            let watch = client.watch(prefix, *exact, *from).await?;
            return streams::changes(watch, *count, args.json).await;
        }
        Command::Subscribe { address, count } => {
            let subscription = client.subscribe(address).await?;
            return streams::messages(subscription, *count, args.json).await;
        }
        Command::Restore(copy) => {
            let keys = cli::backup::reading_keys(Some((&args.target, operator_api::ServiceKind::Kv))).await;
            return restore::run(&client, keys, copy).await;
        }
        Command::User { command } => return users::run(&store, command, &args).await,
        Command::Hold(command) => return hold(&client, command, &args).await,
        Command::Outbox => {
            let outbox = client.outbox().await?;
            writeln!(output::stdout(), "{outbox}")?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    conclude(&args, &answer?)
}

/// Prints the response, and the notes about it.
fn conclude(args: &Args, answer: &KvResponse) -> anyhow::Result<ExitCode> {
    if args.local && matches!(args.command, Command::Range { .. } | Command::Entries { .. }) {
        writeln!(
            output::stderr(),
            "warning: possibly stale: with --local, this may be one member's copy"
        )?;
    }
    if let Some(rest) = rest(answer).filter(|_| !args.json) {
        writeln!(output::stderr(), "quorate-agent: {rest}")?;
    }
    report(answer, Printed::of(&args.command), args.json)
}

/// A hint on how to continue if the response was truncated at its limit.
fn rest(answer: &KvResponse) -> Option<String> {
    if !answer.more {
        return None;
    }
    if let Some(entry) = answer.entries.last() {
        let next = entry.index + 1;
        return Some(format!("there are more entries: continue with `--from {next}`"));
    }
    let last = answer.items.last()?.key.as_ref()?;
    if answer.lease.is_some() {
        return Some("the list is truncated: the lease has more keys than these".to_owned());
    }
    Some(format!(
        "there are more keys: continue with `--after` and the last one, {last:?}"
    ))
}

/// Deletes all keys with a prefix, in batches as large as the store allows.
async fn delete_all(
    client: &Client,
    prefix: &str,
    terms: CallOptions,
) -> Result<KvResponse, kv_client::Error> {
    let mut deleted = 0;
    loop {
        let answer = client.delete_range(prefix, terms).await;
        deleted += answer
            .as_ref()
            .ok()
            .and_then(|answer| answer.deleted)
            .unwrap_or_default();
        match answer {
            Ok(answer) if answer.more => {}
            Ok(mut answer) if answer.deleted.is_some() => {
                (answer.valid, answer.deleted) = (deleted > 0, Some(deleted));
                return Ok(answer);
            }
            // The last batch failed or timed out, so some keys with the prefix may remain.
            stopped => {
                if deleted > 0 {
                    writeln!(
                        output::stderr(),
                        "quorate-agent: {deleted} keys were removed before the failure"
                    )
                    .ok();
                }
                return stopped;
            }
        }
    }
}

async fn lease(client: &Client, command: &Lease, terms: CallOptions) -> Result<KvResponse, kv_client::Error> {
    match command {
        Lease::Grant { seconds } => {
            client
                .grant_lease(Duration::from_secs((*seconds).into()), terms)
                .await
        }
        Lease::Show { id } => client.lease(*id, terms).await,
        Lease::Keepalive { id } => client.keep_alive(*id, terms).await,
        Lease::Revoke { id } => client.revoke_lease(*id, terms).await,
    }
}

async fn hold(client: &Client, command: &Hold, args: &Args) -> anyhow::Result<ExitCode> {
    match command {
        Hold::Lock {
            name,
            holding,
            command,
        } => locks::lock(client, name, command, args.waiting(*holding)?).await,
        Hold::Elect {
            name,
            value: Some(value),
            holding,
            ..
        } => locks::elect(client, name, value, args.waiting(*holding)?).await,
        Hold::Elect {
            name, value: None, ..
        } => locks::listen(client, name, args.json).await,
    }
}

/// The outer error is one of the input.
async fn extract(
    client: &Client,
    copy: &command::ExtractArgs,
    terms: CallOptions,
) -> anyhow::Result<Result<KvResponse, kv_client::Error>> {
    let position = LogPosition::new(copy.file.as_deref().map(Into::into), copy.timestamps, copy.offset)?;
    Ok(match position {
        LogPosition::Unknown => {
            client
                .extract(&copy.server, stdin()?, copy.whole_lines, terms)
                .await
        }
        position => client.extract_at(&copy.server, stdin()?, position, terms).await,
    })
}

/// Which part of a response is printed without `--json`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Printed {
    /// The value and a line break, for a terminal.
    Line,
    /// The value as it was stored.
    Bytes,
    /// Keys without values.
    Keys,
    /// Everything but a single value: numbers, journal entries, and rows with keys.
    Rest,
}

impl Printed {
    fn of(command: &Command) -> Self {
        match command {
            Command::Get { .. } | Command::Swap { .. } | Command::Send { .. }
                if std::io::stdout().is_terminal() =>
            {
                Self::Line
            }
            Command::Get { .. } | Command::Swap { .. } | Command::Send { .. } | Command::Extract { .. } => {
                Self::Bytes
            }
            Command::Range { keys_only: true, .. } => Self::Keys,
            _ => Self::Rest,
        }
    }
}

/// Prints a response. Returns the exit status.
fn report(answer: &KvResponse, part: Printed, json: bool) -> anyhow::Result<ExitCode> {
    let mut out = output::stdout();
    if json {
        writeln!(out, "{}", serde_json::to_string(answer)?)?;
    } else if let Some(outcome) = answer.outcome {
        let outcome = serde_json::to_value(outcome)?;
        writeln!(out, "{}", outcome.as_str().unwrap_or_default())?;
    } else if !answer.timeout && !answer.unknown {
        out.write_all(&printed(answer, part))?;
    }
    let code = code(answer);
    if !json {
        if let Some(reason) = &answer.reason {
            writeln!(
                output::stderr(),
                "quorate-agent: no lines were extracted: {reason}"
            )?;
        } else if answer.gap {
            writeln!(
                output::stderr(),
                "quorate-agent: lines before this copy may not have been extracted"
            )?;
        }
        match (code, answer.ticket) {
            (EXIT_TIMEOUT, _) => writeln!(
                output::stderr(),
                "quorate-agent: timed out; the request did not take effect, and never will"
            )?,
            (EXIT_UNKNOWN, Some(ticket)) => writeln!(
                output::stderr(),
                "quorate-agent: the outcome of the request is not known yet; look it up with `quorate-agent kv \
                 outcome {ticket}`, or settle it with `kv cancel {ticket}`"
            )?,
            _ => {}
        }
    }
    Ok(ExitCode::from(code))
}

/// The part of a response that is printed without `--json`.
fn printed(answer: &KvResponse, part: Printed) -> Vec<u8> {
    let mut text = Vec::new();
    match part {
        Printed::Bytes => return answer.bytes(),
        Printed::Line => {
            text = answer.bytes();
            if answer.valid || !text.is_empty() {
                text.push(b'\n');
            }
            return text;
        }
        Printed::Keys | Printed::Rest => {}
    }
    // A response sets at most one of these numeric fields.
    let numbers = [answer.lease, answer.deleted, answer.delivered, answer.index];
    let number = numbers.into_iter().flatten().next();
    if let Some(number) = number.filter(|_| answer.entries.is_empty()) {
        text.extend(format!("{number}\n").bytes());
    }
    for entry in &answer.entries {
        text.extend(format!("{}\t", entry.index).bytes());
        text.extend(last_column(&entry.bytes()));
        text.push(b'\n');
    }
    for row in answer.items.iter().chain(&answer.results) {
        if let Some(key) = &row.key {
            text.extend(printable(key).bytes());
        }
        if part != Printed::Keys {
            if row.key.is_some() {
                text.push(b'\t');
            }
            text.extend(last_column(&row.bytes()));
        }
        text.push(b'\n');
    }
    text
}

fn code(answer: &KvResponse) -> u8 {
    match answer {
        KvResponse { unknown: true, .. } => EXIT_UNKNOWN,
        // An offline write that a member has only queued also counts as a success.
        KvResponse { valid: true, .. } => 0,
        KvResponse {
            timeout: true,
            outcome: None,
            ..
        } => EXIT_TIMEOUT,
        KvResponse { outcome: Some(_), .. } => 0,
        _ => EXIT_NOT_VALID,
    }
}

/// Returns the value from the command line, or reads standard input if it is missing or `-`.
fn given(value: Option<&str>) -> anyhow::Result<Vec<u8>> {
    match value {
        None | Some("-") => stdin(),
        Some(value) => Ok(value.as_bytes().to_vec()),
    }
}

fn stdin() -> anyhow::Result<Vec<u8>> {
    let mut value = Vec::new();
    let reading = std::io::stdin()
        .lock()
        .take(VALUE_BYTES_MAX + 1)
        .read_to_end(&mut value);
    reading.context("reading the value from standard input")?;
    ensure!(
        value.len() as u64 <= VALUE_BYTES_MAX,
        "the value has more than {VALUE_BYTES_MAX} bytes, which exceeds the limit of every store"
    );
    Ok(value)
}

impl Args {
    fn terms(&self) -> CallOptions {
        let mut terms = CallOptions::default();
        if self.local {
            terms = terms.local();
        }
        if self.blocking {
            terms = terms.blocking();
        }
        if let Some(ms) = self.timeout_ms {
            terms = terms.within(Duration::from_millis(ms.into()));
        }
        terms
    }

    /// The options for acquiring a lock. `--timeout-ms` limits the whole wait, not a single request.
    fn waiting(&self, holding: HoldArgs) -> anyhow::Result<AcquireOptions> {
        ensure!(!self.local, "a lock requires a quorum: remove --local");
        let terms = if self.blocking {
            CallOptions::DEFAULT.blocking()
        } else {
            CallOptions::DEFAULT
        };
        Ok(AcquireOptions {
            ttl: Duration::from_secs(holding.ttl.into()),
            wait_max: self.timeout_ms.map(|ms| Duration::from_millis(ms.into())),
            terms,
        })
    }
}

/// Size limit for a value from standard input. No store accepts more.
const VALUE_BYTES_MAX: u64 = 16 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_status_reports_the_outcome() {
        let read = |json: &str| code(&serde_json::from_str(json).unwrap());
        assert_eq!(read(r#"{"valid":true,"timeout":false}"#), 0);
        assert_eq!(read(r#"{"valid":true,"timeout":true,"remembered":true}"#), 0);
        assert_eq!(
            read(r#"{"valid":false,"timeout":false,"value":"x"}"#),
            EXIT_NOT_VALID
        );
        assert_eq!(read(r#"{"valid":false,"timeout":true}"#), EXIT_TIMEOUT);
        assert_eq!(
            read(r#"{"valid":false,"timeout":false,"unknown":true,"ticket":"1.2"}"#),
            EXIT_UNKNOWN
        );
        assert_eq!(read(r#"{"valid":false,"timeout":true,"outcome":"cancelled"}"#), 0);
    }

    #[test]
    fn truncated_lists_say_how_to_continue() {
        let rest = |json: &str| rest(&serde_json::from_str(json).unwrap()).unwrap_or_default();
        let keys = r#"{"valid":true,"timeout":false,"value":"","items":[{"key":"a","value":""}]}"#;
        assert_eq!(rest(keys), "");
        let cut = keys.replace("]}", r#"],"more":true}"#);
        assert_eq!(
            rest(&cut),
            "there are more keys: continue with `--after` and the last one, \"a\""
        );
        let entries =
            r#"{"valid":true,"timeout":false,"more":true,"entries":[{"index":7,"unixMs":1,"value":""}]}"#;
        assert_eq!(rest(entries), "there are more entries: continue with `--from 8`");
    }

    #[test]
    fn values_are_printed_as_stored_and_as_lines_to_people() {
        let print = |json: &str, part| printed(&serde_json::from_str(json).unwrap(), part);
        let bytes = r#"{"valid":true,"timeout":false,"value":"/w==","encoding":"base64"}"#;
        assert_eq!(print(bytes, Printed::Bytes), [0xff]);
        assert_eq!(print(bytes, Printed::Line), [0xff, b'\n']);
        let absent = r#"{"valid":false,"timeout":false,"value":""}"#;
        assert_eq!(print(absent, Printed::Line), b"");
        let range =
            r#"{"valid":true,"timeout":false,"items":[{"key":"a","value":"1"},{"key":"b","value":""}]}"#;
        assert_eq!(print(range, Printed::Rest), b"a\t1\nb\t\n");
        assert_eq!(print(range, Printed::Keys), b"a\nb\n");
        let odd = r#"{"valid":true,"timeout":false,"items":[{"key":"a\tb\n","value":"ü\t\u001b[2J\n"}]}"#;
        assert_eq!(
            print(odd, Printed::Rest),
            "a\\tb\\n\tü\t\\u{1b}[2J\\n\n".as_bytes()
        );
        let removed = r#"{"valid":true,"timeout":false,"value":"","deleted":3}"#;
        assert_eq!(print(removed, Printed::Rest), b"3\n");
    }
}
