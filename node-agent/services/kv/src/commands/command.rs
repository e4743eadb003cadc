//! The subcommands of `quorate-agent kv`.

use std::ffi::OsString;
use std::time::Duration;

use kv_client::Ticket;

#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Command {
    /// Print the value of a key.
    ///
    /// It is printed as it was stored; on a terminal a line break follows.
    Get {
        /// The key.
        key: String,
    },
    /// Store a value.
    Set {
        /// The key.
        key: String,
        /// The value; read from standard input if it is missing or `-`.
        value: Option<String>,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Print the keys with a prefix, and their values.
    #[command(visible_alias = "ls")]
    Range {
        /// The key prefix; if it is empty, all keys match.
        #[arg(default_value = "")]
        prefix: String,
        /// Print only the keys that sort after this one.
        #[arg(long, value_name = "KEY")]
        after: Option<String>,
        /// Print at most this many keys, 1 to 1000; by default 100.
        #[arg(long, value_name = "N")]
        limit: Option<u32>,
        /// Print the keys without their values.
        #[arg(long)]
        keys_only: bool,
    },
    /// Run a transaction: compare keys, then read and change several of them atomically.
    Txn {
        /// The transaction, as for `POST /v1/txn`: `{"compare":[…],"then":[…],"else":[…]}`; read from
        /// standard input if it is missing or `-`.
        #[arg(value_name = "JSON")]
        transaction: Option<String>,
    },
    /// Read a copy of a server's log from standard input, and print only the lines that no earlier call returned.
    Extract(ExtractArgs),
    /// Copy the keys under a prefix from an archive into the running store, as they were at a moment. Previews by default.
    Restore(Box<cli::copy_back::CopyArgs>),
    /// Add, list and remove users.
    User {
        #[command(subcommand)]
        command: super::users::Command,
    },
    /// Grant, show, renew and revoke leases.
    Lease {
        #[command(subcommand)]
        command: Lease,
    },
    #[command(flatten)]
    Hold(Hold),
    /// Compare and swap: replace a value if it is the expected one, and print the resulting value.
    Swap {
        /// The key.
        key: String,
        /// The expected value; an empty one also matches an absent key.
        old: String,
        /// The new value; read from standard input if it is `-`.
        new: String,
        #[command(flatten)]
        lifetime: Lifetime,
    },
    /// Remove a key.
    Delete {
        /// The key.
        key: String,
        /// Remove all keys with the prefix KEY, and print how many there were. Keys that are written concurrently may
        /// remain.
        #[arg(long)]
        recurse: bool,
    },
    /// Look up the outcome of a request that ended as unknown.
    Outcome {
        /// The request's ticket, SESSION.SEQ, which was printed when its outcome was unknown.
        ticket: Ticket,
    },
    /// Cancel a request whose outcome is unknown, unless it has already taken effect.
    Cancel {
        /// The request's ticket, SESSION.SEQ, which was printed when its outcome was unknown.
        ticket: Ticket,
    },
    /// Watch the keys with a prefix, and print each change.
    ///
    /// Each line has `put` or `delete`, the key and the value, separated by tabs.
    Watch {
        /// The key prefix; if it is empty, all keys match.
        #[arg(default_value = "")]
        prefix: String,
        /// Treat PREFIX as a whole key, and watch only that key.
        #[arg(long)]
        exact: bool,
        /// Start at this revision; by default only future changes are printed.
        #[arg(long, value_name = "REVISION")]
        from: Option<u64>,
        /// Exit after this many changes.
        #[arg(long, value_name = "N")]
        count: Option<u64>,
    },
    /// Append an entry to a journal, and print its number.
    Append {
        /// The journal's name.
        journal: String,
        /// The entry; read from standard input if it is missing or `-`.
        value: Option<String>,
    },
    /// Print the entries of a journal, with their numbers.
    Entries {
        /// The journal's name.
        journal: String,
        /// Start at the entry with this number; by default at the oldest retained entry.
        #[arg(long, value_name = "NUMBER")]
        from: Option<u64>,
        /// Print at most this many entries, 1 to 1000; by default 100.
        #[arg(long, value_name = "N")]
        limit: Option<u32>,
    },
    /// Send a message to all subscribers of an address, and print how many it reached.
    Publish {
        /// The address.
        address: String,
        /// The message; read from standard input if it is missing or `-`.
        message: Option<String>,
    },
    /// Subscribe to an address, and print its messages.
    ///
    /// If the sender waits for a reply, the line starts with a token for `kv reply` and a tab.
    Subscribe {
        /// The address.
        address: String,
        /// Exit after this many messages.
        #[arg(long, value_name = "N")]
        count: Option<u64>,
    },
    /// Send a message to one subscriber of an address, chosen round-robin, and print its reply.
    Send {
        /// The address.
        address: String,
        /// The message; read from standard input if it is missing or `-`.
        message: Option<String>,
    },
    /// Reply to a message from `kv send`.
    Reply {
        /// The token that `kv subscribe` printed before the message.
        token: String,
        /// The reply; read from standard input if it is missing or `-`.
        reply: Option<String>,
    },
    /// Print a member's queued offline writes, which no quorum has stored yet, as JSON.
    ///
    /// The first member that responds is used.
    Outbox,
}

#[derive(Debug, Clone, clap::Args)]
pub(super) struct ExtractArgs {
    /// The server's name.
    pub server: String,
    /// The identity of the file that the copy comes from. No other file of the server may ever have it.
    #[arg(long, value_name = "IDENTITY", requires = "offset", group = "position")]
    pub file: Option<String>,
    /// Take each line's position from the RFC 3339 timestamp with which it begins.
    #[arg(long, group = "position")]
    pub timestamps: bool,
    /// What precedes the copy: bytes of the file, or lines with the copy's first timestamp. 0 for a whole log.
    #[arg(long, value_name = "N", requires = "position")]
    pub offset: Option<u64>,
    /// Hold back an unterminated last line until the next call. With a position, it always is.
    #[arg(long)]
    pub whole_lines: bool,
}

/// The subcommands that hold a lock or a leadership until they are stopped.
#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Hold {
    /// Run a command while holding an exclusive lock.
    ///
    /// Waits for the lock indefinitely, or for --timeout-ms. The lock also excludes etcd clients that lock the same
    /// name. The command gets the lock's key in QUORATE_LOCK_KEY. SIGINT and SIGTERM are forwarded to it. Exit status:
    /// that of the command; 124 if the lock was lost and the command was terminated; 3 if --timeout-ms passed before
    /// the lock was acquired.
    Lock {
        /// The name of the lock.
        name: String,
        #[command(flatten)]
        holding: HoldArgs,
        /// The command and its arguments. Without one, the lock's key is printed, and the lock is held until SIGINT or
        /// SIGTERM.
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// Campaign in a leader election. Once elected, print the candidate's key, and lead until SIGINT or SIGTERM.
    ///
    /// etcd clients can take part in the same election.
    Elect {
        /// The name of the election.
        name: String,
        /// The value that observers see while this candidate leads; read from standard input if it is `-`.
        #[arg(required_unless_present = "listen", conflicts_with = "listen")]
        value: Option<String>,
        /// Only observe: print the leader's key and value at each change, or an empty line when there is no leader.
        #[arg(long, short)]
        listen: bool,
        #[command(flatten)]
        holding: HoldArgs,
    },
}

/// The options shared by `kv lock` and `kv elect`.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct HoldArgs {
    /// The lease's TTL in seconds, 1 to 315360000: how long others wait if this process dies or cannot reach a quorum.
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = lock_ttl)]
    pub ttl: u32,
}

/// The options that make a key expire.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct Lifetime {
    /// Attach the key to this lease: it is removed when the lease expires or is revoked.
    #[arg(long, value_name = "ID")]
    lease: Option<u64>,
    /// Remove the key after this many seconds, 1 to 315360000.
    #[arg(long, value_name = "SECONDS", conflicts_with = "lease", value_parser = cli::target::seconds)]
    ttl: Option<u32>,
}

impl From<Lifetime> for kv_client::Lifetime {
    fn from(given: Lifetime) -> Self {
        match (given.lease, given.ttl) {
            (Some(lease), _) => Self::Lease(lease),
            (None, Some(seconds)) => Self::For(Duration::from_secs(seconds.into())),
            (None, None) => Self::Forever,
        }
    }
}

#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Lease {
    /// Grant a lease, and print its ID.
    Grant {
        /// The lease's TTL, such as `90` or `5m`: 1 to 315360000 seconds.
        #[arg(value_parser = cli::target::seconds)]
        seconds: u32,
    },
    /// Print the keys of a lease, with their values; with --json also the remaining TTL.
    Show {
        /// The lease's ID.
        id: u64,
    },
    /// Renew a lease for its full TTL.
    Keepalive {
        /// The lease's ID.
        id: u64,
    },
    /// Revoke a lease, and remove its keys.
    #[command(visible_alias = "rm")]
    Revoke {
        /// The lease's ID.
        id: u64,
    },
}

fn lock_ttl(text: &str) -> Result<u32, &'static str> {
    Some(cli::target::seconds(text)?)
        .filter(|seconds| *seconds > 0)
        .ok_or("it must be at least 1 s")
}
