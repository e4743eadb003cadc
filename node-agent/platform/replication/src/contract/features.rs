//! Which log format brings which feature. A new kind of log entry gets a row here, under a new format.

/// Each row has a feature, its log format, what it is, and what happens while a member cannot read that format.
macro_rules! features {
    ($($feature:ident = $format:literal, $about:literal, $meanwhile:literal;)+) => {
        /// A feature that waits until every member reads its log format: see [`Replica::supports`](crate::Replica::supports).
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Feature {
            $(#[doc = concat!("Log format ", $format, ": ", $about, ".")] $feature,)+
        }

        impl Feature {
            /// The log format that brings this feature.
            #[must_use]
            pub const fn format(self) -> u32 {
                match self {
                    $(Self::$feature => $format,)+
                }
            }
        }

        /// The newest format of log entries and snapshots that this build reads.
        pub const LOG_FORMAT: u32 = {
            let [.., newest] = [$($format),+];
            newest
        };

        #[cfg(test)]
        const ROWS: &[(u32, &str, &str)] = &[$(($format, $about, $meanwhile)),+];
    };
}

features! {
    LeaseOwners = 3, "checks of a lease's owner in log order",
        "the log entries carry no such check";
    TokenDigests = 3, "edge caches forward a digest of a client's token",
        "they forward the token";
    GroupConfig = 4, "the group's configuration",
        "`config apply` is refused, and the operator replaces pods to change an option";
    EtcdUsersAndLeases = 5, "etcd's users and roles; values over 1.5 MiB; lease renewals without the disk; more than 65,536 \
         leases",
        "refused or not available; leases granted until then keep their old behaviour";
    AtomicSourceChanges = 6, "a directory source's change as one step",
        "new names appear first, then replacements, then removals";
    HubModeration = 6, "a hub's login history, own certificate, `+set`, imports, events, announcements, bans of ranges, and \
         changes of accounts from `usersFile`",
        "not started, or refused";
    Trash = 7, "the trash; dropping a source after the others are imported",
        "removed files are deleted; a dropped source's files stay, if there are other sources";
    DataKeys = 7, "data keys, and rotation of the secret",
        "upgraded members keep the old secret in force";
    SessionRanges = 7, "session IDs that no other group uses",
        "they continue to count from 1";
    BanLinks = 8, "a ban records the nick that it belongs to",
        "bans belong together if their authors and reasons match";
    ConfigWriters = 9, "a configuration that is stored from the bootstrap on; `--try`; admin tokens with a scope",
        "members run from their own files until the first `config apply`; the others are refused";
    VolatileTable = 10, "small TFTP downloads without a disk flush",
        "each download goes through the log";
    BootInventory = 11, "boot devices and profiles as records",
        "machines boot as assigned, but one-time boots wait, and changes of profiles and assignments are refused";
    EtcdAlarms = 12, "etcd's alarms; leases of users who may write no key", "refused";
    HubBots = 12, "a hub's bots, and renaming accounts", "refused";
    DeclaredRecords = 12, "devices and profiles that a Kubernetes resource owns", "their resources wait";
    GroupFacts = 13, "the group's format in its log; wall time apart from the clock of TTLs",
        "features wait after a restart until all members have responded; a leader's wrong clock can end TTLs early";
    LogHash = 14, "a running hash of the log, in backups and archived segments",
        "continuous backup notices reverted disks only while the group's log is shorter than the archived one";
    FormerRules = 14, "a boot server's former rules, which protect restored files",
        "`files restore` is refused if the rules have changed since";
    BootSafeguards = 15, "boot devices that are never merged; deadlines of installations; profiles that install; profiles in \
         the trash",
        "the former rules decide about sheets and resources; deadlines, `--installs` and `devices ignore` are refused";
    RequiredProtections = 15, "a store's client CA and revocation lists are required of every member",
        "a new machine without them serves all clients";
}

#[cfg(test)]
mod tests {
    use super::ROWS;

    #[test]
    fn manual_lists_the_features_in_the_order_of_their_formats() {
        const HEAD: &str = "| log format | feature | while a member is older |\n|---|---|---|\n";
        assert!(ROWS.is_sorted_by_key(|(format, ..)| format));
        let path = std::path::absolute("../../docs/reference/compatibility.md").unwrap();
        let page = std::fs::read_to_string(&path).unwrap();
        let (before, table) = page.split_once(HEAD).unwrap();
        let (_, after) = table.split_once("\n\n").unwrap();
        let rows = ROWS
            .iter()
            .map(|(format, about, meanwhile)| format!("| {format} | {about} | {meanwhile} |\n"));
        expect_test::expect_file![path]
            .assert_eq(&format!("{before}{HEAD}{}\n{after}", String::from_iter(rows)));
    }
}
