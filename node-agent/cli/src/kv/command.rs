//! What `quorate-agent kv` can be asked for.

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
    /// Print the keys that begin with a prefix, with their values.
    Range {
        /// The beginning of the keys; an empty one stands for all keys.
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
    /// Compare keys, then read and change several of them in one step.
    Txn {
        /// The transaction, as for `POST /v1/txn`: `{"compare":[…],"then":[…],"else":[…]}`; read from
        /// standard input if it is missing or `-`.
        #[arg(value_name = "JSON")]
        transaction: Option<String>,
    },
    /// Read a server's whole log from standard input, and print the lines that nobody was handed before.
    Extract {
        /// The server's name.
        server: String,
        /// Leave a last line that has no line break yet for the next call.
        #[arg(long)]
        whole_lines: bool,
    },
    /// Grant, show, renew and end leases.
    Lease {
        #[command(subcommand)]
        command: Lease,
    },
    #[command(flatten)]
    Hold(Hold),
    /// Replace a value if it is the expected one, and print the value that the key has afterwards.
    Swap {
        /// The key.
        key: String,
        /// The expected value; an empty one also stands for an absent key.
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
        /// Remove all keys that begin with KEY, and print how many there were. Keys that are stored meanwhile
        /// may stay.
        #[arg(long)]
        recurse: bool,
    },
    /// Say what became of a request whose outcome was unknown.
    Outcome {
        /// The request's ticket, SESSION.SEQ, which was printed when its outcome was unknown.
        ticket: Ticket,
    },
    /// Cancel a request whose outcome is unknown, unless it took place already.
    Cancel {
        /// The request's ticket, SESSION.SEQ, which was printed when its outcome was unknown.
        ticket: Ticket,
    },
    /// Print the changes of the keys that begin with a prefix, as they are made.
    ///
    /// Each line has `put` or `delete`, the key and the value, separated by tabs.
    Watch {
        /// The beginning of the keys; an empty one stands for all keys.
        #[arg(default_value = "")]
        prefix: String,
        /// Watch only the key that is named exactly so.
        #[arg(long)]
        exact: bool,
        /// Begin with the change of this revision; by default only changes from now on are printed.
        #[arg(long, value_name = "REVISION")]
        from: Option<u64>,
        /// End after this many changes.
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
        /// Begin with the entry of this number; by default with the oldest that is kept.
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
    /// Print the messages to an address, as they come.
    ///
    /// If the sender waits for a reply, the line begins with a token for `kv reply` and a tab.
    Subscribe {
        /// The address.
        address: String,
        /// End after this many messages.
        #[arg(long, value_name = "N")]
        count: Option<u64>,
    },
    /// Send a message to one subscriber of an address, each in turn, and print its reply.
    Send {
        /// The address.
        address: String,
        /// The message; read from standard input if it is missing or `-`.
        message: Option<String>,
    },
    /// Reply to a message whose sender waits.
    Reply {
        /// The token that `kv subscribe` printed before the message.
        token: String,
        /// The reply; read from standard input if it is missing or `-`.
        reply: Option<String>,
    },
    /// Print the writes that a member remembers and no quorum has stored yet, as JSON.
    ///
    /// The first member that answers is asked.
    Outbox,
}

/// What holds a place until it is told to stop.
#[derive(Debug, Clone, clap::Subcommand)]
pub(super) enum Hold {
    /// Run a command while holding a lock, which nobody else has meanwhile.
    ///
    /// It waits for the lock as long as it takes, or for --timeout-ms. Clients of etcd's API that lock the same name wait, too.
    /// The command finds its key in QUORATE_LOCK_KEY. SIGINT and SIGTERM are passed on to it. Exit status: that of the
    /// command; 124 if the lock was lost, and the command was ended; 3 if --timeout-ms passed before the lock was free.
    Lock {
        /// The name of the lock.
        name: String,
        #[command(flatten)]
        holding: Holding,
        /// The command and its arguments. Without one, the key is printed, and the lock held until this is told to stop.
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// Wait until nobody else leads, then print the own key and lead until told to stop.
    ///
    /// Clients of etcd's API can take part in the same election.
    Elect {
        /// The name of the election.
        name: String,
        /// What others see while this leads; read from standard input if it is `-`.
        #[arg(required_unless_present = "listen", conflicts_with = "listen")]
        value: Option<String>,
        /// Print who leads, and each change: key and value, or an empty line when nobody leads any more.
        #[arg(long, short)]
        listen: bool,
        #[command(flatten)]
        holding: Holding,
    },
}

/// How a lock is held.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct Holding {
    /// How long others wait if this process dies, or reaches no quorum: seconds, 1 to 315360000.
    #[arg(long, value_name = "SECONDS", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    pub ttl: u32,
}

/// When a value ends by itself.
#[derive(Debug, Clone, Copy, clap::Args)]
pub(super) struct Lifetime {
    /// Remove the value when the lease with this number ends.
    #[arg(long, value_name = "ID")]
    lease: Option<u64>,
    /// Remove the value after so many seconds, 1 to 315360000.
    #[arg(long, value_name = "SECONDS", conflicts_with = "lease")]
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
    /// Grant a lease, and print its number.
    Grant {
        /// Seconds until the lease ends unless it is renewed, 1 to 315360000.
        seconds: u32,
    },
    /// Print the keys of a lease, with their values; with --json also the time that is left.
    Show {
        /// The lease's number.
        id: u64,
    },
    /// Renew a lease: it gets its whole time again.
    Keepalive {
        /// The lease's number.
        id: u64,
    },
    /// End a lease, and remove its keys.
    Revoke {
        /// The lease's number.
        id: u64,
    },
}
