//! The operations of the store.

use std::sync::Arc;
use std::time::Duration;

use kv_api::http::transaction;
use kv_api::{LIMIT, LogPosition, Operation, Refusal};

use crate::response::KvResponse;
use crate::{CallOptions, Client, Error, Lifetime, Ticket};

impl Client {
    /// Reads the value of a key. `valid` is false if the key does not exist.
    ///
    /// # Errors
    /// If no member responds in time, or a member rejects the request.
    pub async fn get(&self, key: &str, terms: CallOptions) -> Result<KvResponse, Error> {
        self.perform(Operation::Get { key: key.into() }, terms).await
    }

    /// Stores a value.
    ///
    /// # Errors
    /// If a member rejects the request, or the outcome of a local write is unknown.
    pub async fn set(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        self.set_for(key, value, Lifetime::Forever, terms).await
    }

    /// Stores a value with a TTL or a lease.
    ///
    /// # Errors
    /// If a member rejects the request, or the outcome of a local write is unknown.
    pub async fn set_for(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        lifetime: Lifetime,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        let set = Operation::Set {
            key: key.into(),
            value: value.as_ref().into(),
            lifetime: lifetime.into(),
        };
        self.perform(set, terms).await
    }

    /// Deletes a key. `valid` is false if the key does not exist.
    ///
    /// # Errors
    /// If a member rejects the request, or the outcome of a local write is unknown.
    pub async fn delete(&self, key: &str, terms: CallOptions) -> Result<KvResponse, Error> {
        self.perform(Operation::Delete { key: key.into() }, terms).await
    }

    /// Compare-and-swap: stores `new` if the key has the value `old`. An empty `old` also matches an absent key. Always
    /// linearizable.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn swap(
        &self,
        key: &str,
        old: impl AsRef<[u8]>,
        new: impl AsRef<[u8]>,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        self.swap_for(key, old, new, Lifetime::Forever, terms).await
    }

    /// Like [`Client::swap`], with a TTL or lease for the new value. A lock built on it expires if its holder dies.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn swap_for(
        &self,
        key: &str,
        old: impl AsRef<[u8]>,
        new: impl AsRef<[u8]>,
        lifetime: Lifetime,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        let swap = Operation::Swap {
            key: key.into(),
            old: old.as_ref().into(),
            new: new.as_ref().into(),
            lifetime: lifetime.into(),
        };
        self.perform(swap, terms).await
    }

    /// Looks up the outcome of an earlier request.
    ///
    /// # Errors
    /// If no member responds in time, or a member rejects the request.
    pub async fn outcome(&self, ticket: Ticket, terms: CallOptions) -> Result<KvResponse, Error> {
        self.perform(Operation::Outcome { ticket }, terms).await
    }

    /// Cancels a request, unless it has already been applied. `outcome` in the response says which happened.
    ///
    /// # Errors
    /// If no member responds in time, or a member rejects the request.
    pub async fn cancel(&self, ticket: Ticket, terms: CallOptions) -> Result<KvResponse, Error> {
        self.perform(Operation::Cancel { ticket }, terms).await
    }

    /// Lists the keys with a prefix that sort after `after`, in key order. `items` in the response has at most `limit`
    /// keys with their values (default 100, maximum 1000).
    ///
    /// # Errors
    /// If no member responds in time, or a member rejects the request.
    pub async fn range(
        &self,
        prefix: &str,
        after: Option<&str>,
        limit: Option<u32>,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        let range = Operation::Range {
            prefix: prefix.into(),
            after: after.map(Arc::from),
            limit: rows(limit),
        };
        self.perform(range, terms).await
    }

    /// Atomically deletes the first 128 keys with a prefix; an empty prefix matches all keys. `deleted` in the response
    /// counts them. Call again while `more` is set.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn delete_range(&self, prefix: &str, terms: CallOptions) -> Result<KvResponse, Error> {
        let prefix = prefix.into();
        self.perform(Operation::DeleteRange { prefix }, terms).await
    }

    /// Executes a transaction, given as the JSON body of `POST /v1/txn`. In the response, `valid` says whether all
    /// comparisons held, and `results` has the result of each operation.
    ///
    /// # Errors
    /// If the JSON is invalid, or a member rejects the request.
    pub async fn transact(&self, json: &str, terms: CallOptions) -> Result<KvResponse, Error> {
        // Editors on Windows put a byte-order mark before the JSON.
        let json = json.trim_start_matches('\u{feff}');
        // The member enforces the size limit for values.
        let transaction = transaction(json.as_bytes(), usize::MAX).map_err(refused)?;
        self.perform(Operation::Transact(transaction), terms).await
    }

    /// Sends a copy of a server's log. The response's value has the lines that no caller has extracted yet. After a
    /// timeout, no lines have been consumed.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn extract(
        &self,
        server: &str,
        log: impl AsRef<[u8]>,
        whole_lines: bool,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        let extract = Operation::Extract {
            server: server.into(),
            log: log.as_ref().into(),
            position: LogPosition::Unknown,
            whole_lines,
        };
        self.perform(extract, terms).await
    }

    /// Like [`Client::extract`], for a copy with a position. It may be late, truncated, or from a rotated file.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn extract_at(
        &self,
        server: &str,
        log: impl AsRef<[u8]>,
        position: LogPosition,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        let extract = Operation::Extract {
            server: server.into(),
            log: log.as_ref().into(),
            position,
            whole_lines: true,
        };
        self.perform(extract, terms).await
    }

    /// Grants a lease. Keys that are attached to it expire with it.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn grant_lease(&self, ttl: Duration, terms: CallOptions) -> Result<KvResponse, Error> {
        let ttl_ms = millis(ttl);
        self.perform(Operation::GrantLease { ttl_ms }, terms).await
    }

    /// Returns the keys and the remaining TTL of a lease.
    ///
    /// # Errors
    /// If no member responds in time, or a member rejects the request.
    pub async fn lease(&self, id: u64, terms: CallOptions) -> Result<KvResponse, Error> {
        self.perform(Operation::Lease { lease: id }, terms).await
    }

    /// Renews a lease for its full TTL.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn keep_alive(&self, id: u64, terms: CallOptions) -> Result<KvResponse, Error> {
        self.perform(Operation::KeepAlive { lease: id }, terms).await
    }

    /// Revokes a lease and deletes its keys.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn revoke_lease(&self, id: u64, terms: CallOptions) -> Result<KvResponse, Error> {
        self.perform(Operation::Revoke { lease: id }, terms).await
    }

    /// Stores a value and attaches its key to a lease.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn set_with_lease(
        &self,
        key: &str,
        value: impl AsRef<[u8]>,
        lease: u64,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        self.set_for(key, value, Lifetime::Lease(lease), terms).await
    }

    /// Appends an entry to a journal. `index` in the response is its number.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn append(
        &self,
        journal: &str,
        value: impl AsRef<[u8]>,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        let append = Operation::Append {
            journal: journal.into(),
            value: value.as_ref().into(),
        };
        self.perform(append, terms).await
    }

    /// Lists at most `limit` entries of a journal (default 100, maximum 1000), starting at `from` or at the oldest one.
    /// In the response, `index` is the number of the journal's last entry, and `valid` is false if the journal does not
    /// exist.
    ///
    /// # Errors
    /// [`Error::Compacted`] if the entry `from` has been evicted. Also if no member responds in time, or a member
    /// rejects the request.
    pub async fn entries(
        &self,
        journal: &str,
        from: Option<u64>,
        limit: Option<u32>,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        let entries = Operation::Entries {
            journal: journal.into(),
            from,
            limit: rows(limit),
        };
        self.perform(entries, terms).await
    }

    /// Removes a journal. `valid` is false if the journal does not exist.
    ///
    /// # Errors
    /// If a member rejects the request.
    pub async fn remove_journal(&self, journal: &str, terms: CallOptions) -> Result<KvResponse, Error> {
        let journal = journal.into();
        self.perform(Operation::RemoveJournal { journal }, terms).await
    }

    /// Publishes a message to all subscribers of an address, on any member. `delivered` in the response counts them.
    ///
    /// # Errors
    /// If no member is reachable in time, the connection breaks, or a member rejects the request.
    pub async fn publish(&self, address: &str, message: impl AsRef<[u8]>) -> Result<KvResponse, Error> {
        let publish = Operation::Publish {
            address: address.into(),
            message: message.as_ref().into(),
        };
        self.perform(publish, CallOptions::DEFAULT).await
    }

    /// Sends a message to one subscriber of an address, chosen round-robin. The response's value is its reply.
    ///
    /// `timeout` in the response means that no subscriber received the message. `unknown` means that one may have
    /// received it, but did not reply in time.
    ///
    /// # Errors
    /// If no member is reachable in time, the connection breaks, or a member rejects the request.
    pub async fn send(
        &self,
        address: &str,
        message: impl AsRef<[u8]>,
        terms: CallOptions,
    ) -> Result<KvResponse, Error> {
        let send = Operation::Send {
            address: address.into(),
            message: message.as_ref().into(),
        };
        self.perform(send, terms).await
    }

    /// Replies to a message from [`Client::send`].
    ///
    /// # Errors
    /// If the sender is no longer waiting, no member is reachable in time, the connection breaks, or a member rejects
    /// the request.
    pub async fn reply(&self, token: &str, reply: impl AsRef<[u8]>) -> Result<KvResponse, Error> {
        let reply = Operation::Reply {
            token: token.parse().map_err(refused)?,
            reply: reply.as_ref().into(),
        };
        self.perform(reply, CallOptions::DEFAULT).await
    }
}

/// The page size to request.
fn rows(limit: Option<u32>) -> usize {
    limit.map_or(LIMIT, |limit| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// A TTL in milliseconds, rounded as the store requires: whole seconds, at least one.
fn millis(ttl: Duration) -> u64 {
    ttl.as_secs().max(1).saturating_mul(1000)
}

impl From<Lifetime> for kv_api::Lifetime {
    fn from(lifetime: Lifetime) -> Self {
        match lifetime {
            Lifetime::Forever => Self::Forever,
            Lifetime::For(ttl) => Self::Millis(millis(ttl)),
            Lifetime::Lease(id) => Self::Lease(id),
        }
    }
}

fn refused(refusal: Refusal) -> Error {
    Error::Refused {
        status: refusal.status.as_u16(),
        sentence: refusal.sentence,
    }
}
