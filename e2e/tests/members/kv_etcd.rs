//! etcd compatibility: the Kubernetes API server's storage tests pass, and `etcdctl` and `curl` print the same output
//! as on etcd.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::etcd::{Store, all_programs, client};
use e2e::group::pid;
use e2e::process::{Process, outcome, signal};
use e2e::{Setup, Site as _};
use expect_test::expect;
use regex_lite::Regex;
use rustix::process::Signal;
use tempfile::TempDir;

/// Number of top-level storage tests of the API server.
const API_SERVER_TESTS: usize = 70;

/// Shell definitions that the scripts below can use.
const SHELL: &str = r#"
set -o pipefail
exec </dev/null 2>&1

# until_text TEXT COMMAND...: what the command prints. SIGTERM ends it after a line with TEXT, so that should be its last.
until_text() {
    local text=$1 output line
    shift
    exec {output}< <(exec "$@" 2>&1)
    while read -r line <&"$output"; do
        echo "$line"
        [[ $line != *"$text"* ]] || kill $!
    done
    wait $!
}

# ask PATH [OPTIONS]: what the store answers to curl, with its status and type.
ask() {
    curl --silent --show-error --noproxy '*' --write-out '\n%{http_code} %{content_type}\n' "$URL$1" "${@:2}"
}

# The lease that a line wrote to the file `granted`.
lease() { cut -d ' ' -f 2 granted; }

# The id of a member that does not lead.
follower() { etcdctl endpoint status --cluster | awk -F ', ' '$9 == "false" { print $2; exit }'; }
"#;

/// Patterns for output that may differ between two stores, with their replacements: IDs, header revisions, sizes, times
/// and ports.
const DIFFERENT: [(&str, &str); 13] = [
    // Zero is kept, because it means no lease or no header.
    (
        r#"(?i)"(cluster_?id|member_?id|id|lease|leader|revision|hash|raft_?\w+|dbSize\w*|totalSize)" ?: "?[1-9]\d*"?"#,
        r#""$1": N"#,
    ),
    // `ttl` is the remaining time, whereas `TTL` is the granted one.
    (r#""ttl": \d+"#, r#""ttl": N"#),
    (r#""(name|Name)" ?: "[^"]+""#, r#""$1": NAME"#),
    (r"127\.0\.0\.1:\d+", "127.0.0.1:PORT"),
    // An etcd follower learns its storage version only some seconds after it starts.
    (r#"(?i)"(storageVersion)" ?: "3\.5\.0""#, r#""$1" : "3.6.0""#),
    (r"(?m)^\w+, started, [^,]+,", "ID, started, NAME,"),
    // The status of a member, or its hash.
    (r"PORT, \w+, ", "PORT, N, "),
    (r"\d[\d.]* k?B, .*B, (\w+, \w+), \d+, \d+, \d+,", "SIZES, $1, N,"),
    (r"(?m)\b(lease|from|to) [0-9a-f]+( |$)", "$1 ID$2"),
    (r"(?m)^(lock|election)/[0-9a-f]+$", "$1/ID"),
    (r"(?m)^[0-9a-f]{16}$", "ID"),
    (r"remaining\(\d+s\)", "remaining(N)"),
    (r"(took|used :) .*", "$1 N"),
];

#[test]
fn api_server_storage_tests_pass() {
    let store = Store::judged().name();
    // Each test has a store of its own. Three members would take longer to start than most tests last.
    let start = format!("{} --members 1 {store}", env!("CARGO_BIN_EXE_etcd-store"));
    let output = Command::new(all_programs().unwrap().join("apiserver-storage"))
        // This output format names the running test, in case one times out.
        .args(["-test.v=test2json", "-test.parallel=1", "-test.timeout=10m"])
        .env("START_STORE", start)
        // Some tests wait for progress notices, which etcd sends every ten minutes by default.
        .env("ETCD_WATCH_PROGRESS_NOTIFY_INTERVAL", "1s")
        .output()
        .unwrap();
    let told = String::from_utf8_lossy(&output.stdout);
    for test in ended(&told, "FAIL") {
        eprintln!("{}", part(&told, test));
    }
    assert_eq!(
        (ended(&told, "FAIL"), ended(&told, "SKIP")),
        Default::default(),
        "failed and skipped tests"
    );
    let passed = ended(&told, "PASS");
    let passed = passed.iter().filter(|test| !test.contains('/')).count();
    assert!(
        output.status.success() && passed >= API_SERVER_TESTS,
        "{passed} of {API_SERVER_TESTS} tests passed, {}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr)
    );
}

/// The tests and subtests that ended with the result `how`.
fn ended<'a>(told: &'a str, how: &str) -> BTreeSet<&'a str> {
    // The Go test runner prefixes its own lines with this character, to set them apart from the tests' output.
    let ends = told.split('\u{16}').filter_map(|line| {
        let end = line.trim_start().strip_prefix("--- ")?;
        end.strip_prefix(how)?.strip_prefix(": ")
    });
    ends.filter_map(|end| end.split_whitespace().next()).collect()
}

/// The output of one test or subtest.
fn part<'a>(told: &'a str, test: &str) -> &'a str {
    let begin = told.find(&format!("=== RUN   {test}\n")).unwrap_or(0);
    let after = &told[begin..];
    &after[..after.find(&format!("--- FAIL: {test} ")).unwrap_or(after.len())]
}

/// Runs each line of the script in a shell, against an empty etcd and against an empty store under test. The outputs
/// must be equal except for [`DIFFERENT`], and so must the exit statuses.
fn same_as_etcd(script: &str) {
    let judged = Store::judged();
    let (expected, found) = std::thread::scope(|scope| {
        let expected = scope.spawn(|| transcript(Store::Etcd, script));
        let found = transcript(judged, script);
        (expected.join().unwrap(), found)
    });
    let place = TempDir::new().unwrap();
    fs::write(place.path().join("expected"), expected).unwrap();
    fs::write(place.path().join("found"), found).unwrap();
    let difference = Command::new("diff")
        .current_dir(place.path())
        // Show each command above its output in the diff.
        .args(["--unified", "--show-function-line=^\\$ ", "--label=etcd"])
        .arg(format!("--label=judged store: {}", judged.name()))
        .args(["expected", "found"])
        .output()
        .unwrap();
    assert!(
        difference.status.success(),
        "{}",
        String::from_utf8_lossy(&difference.stdout)
    );
}

/// What the lines of the script print on a new store.
fn transcript(store: Store, script: &str) -> String {
    let store = store.start(3).unwrap();
    let place = TempDir::new().unwrap();
    let mut transcript = String::new();
    for command in script.lines().filter(|line| !line.is_empty()) {
        // `timeout` also kills the shell's children.
        let (limit, script) = (DEADLINE.as_secs().to_string(), format!("{SHELL}\n{command}"));
        let mut shell = client(&[store.leader], "timeout", &[&limit, "bash", "-c", &script]).unwrap();
        let output = shell.current_dir(place.path()).output().unwrap();
        let status = output.status.code().unwrap();
        let told = readable(&String::from_utf8_lossy(&output.stdout));
        assert_ne!(status, 124, "{command} did not end, and printed {told}");
        writeln!(transcript, "$ {command}\n{told}exit status {status}\n").unwrap();
    }
    if store.kind == Store::Etcd {
        // Quorate must report exactly these versions where etcd reports its own.
        return transcript.replace("3.7.4", "3.6.7").replace("3.7.0", "3.6.0");
    }
    transcript
}

/// Normalises output so that equal responses compare equal: pretty-prints JSON, keeps only errors from a client's log,
/// and masks [`DIFFERENT`].
fn readable(told: &str) -> String {
    let mut text = String::new();
    for line in told.lines() {
        match serde_json::from_str::<serde_json::Value>(line) {
            Ok(json) if json["level"].is_string() => {
                if let Some(error) = json["error"].as_str() {
                    writeln!(text, "{error}").unwrap();
                }
            }
            Ok(json) if json.is_object() || json.is_array() => writeln!(text, "{json:#}").unwrap(),
            _ => writeln!(text, "{line}").unwrap(),
        }
    }
    DIFFERENT.iter().fold(text, |text, (pattern, replacement)| {
        let pattern = Regex::new(pattern).unwrap();
        pattern.replace_all(&text, *replacement).into_owned()
    })
}

#[test]
fn etcdctl_puts_gets_and_deletes_as_on_etcd() {
    same_as_etcd(KEYS);
}

const KEYS: &str = r#"
etcdctl put a 1
etcdctl put a 2 --prev-kv
etcdctl put b 3 -w json
etcdctl put b/1 z --prev-kv -w json
etcdctl put b/2 y -w fields
echo from stdin | etcdctl put c
etcdctl put a --ignore-value
etcdctl put none --ignore-value
etcdctl put a 2 --ignore-lease
etcdctl put "" 1
etcdctl get a
etcdctl get none
etcdctl get a --hex
etcdctl get a --print-value-only
etcdctl get a -w json
etcdctl get a -w fields
etcdctl get a --consistency=s
etcdctl get --prefix b
etcdctl get --prefix b --keys-only
etcdctl get --prefix b --count-only -w fields
etcdctl get --prefix b --limit 2 -w json
etcdctl get --from-key b/2
etcdctl get a b/2
etcdctl get b a
etcdctl get --prefix "" --sort-by VERSION --order DESCEND
etcdctl get --prefix "" --sort-by CREATE --order DESCEND --keys-only
etcdctl get --prefix "" --sort-by MODIFY --order ASCEND --keys-only
etcdctl get --prefix "" --sort-by VALUE --order ASCEND
etcdctl get --prefix "" --sort-by KEY --order DESCEND --limit 1
etcdctl get --prefix "" --min-mod-rev 5 --keys-only
etcdctl get --prefix "" --max-create-rev 4 -w json
etcdctl get a --rev 2
etcdctl get --prefix "" --rev 4 -w json
etcdctl del none
etcdctl del a --prev-kv
etcdctl del a
etcdctl del b b/2 --range --prev-kv -w json
etcdctl put b 5 -w json
etcdctl del --prefix b --prev-kv
etcdctl del --from-key "" -w fields
etcdctl get --prefix "" -w json
"#;

#[test]
fn etcdctl_manages_users_and_roles_as_on_etcd() {
    same_as_etcd(USERS);
}

// The second attempt to enable authentication uses the gateway, because `etcdctl` would grant the missing role and succeed.
const USERS: &str = r#"
etcdctl auth enable
etcdctl user add root:secret && etcdctl user add root:other
ask /v3/auth/enable --data '{}'
etcdctl user add device --no-password && etcdctl user add app:pw
etcdctl user grant-role app none
etcdctl role add app && etcdctl role add app
etcdctl role grant-permission app read a c && etcdctl role grant-permission app readwrite c e
etcdctl role grant-permission app write w && etcdctl role grant-permission app read --from-key x
etcdctl role grant-permission app read b a
etcdctl role grant-permission none read a
etcdctl user grant-role app app && etcdctl user grant-role root root && etcdctl auth enable
etcdctl get a
etcdctl --user app:wrong get a
etcdctl --user none:pw get a
etcdctl --user root:secret auth status
etcdctl --user root:secret user list && etcdctl --user root:secret role list
etcdctl --user app:pw user get app --detail
etcdctl --user app:pw user get root
etcdctl --user app:pw role add own
etcdctl --user app:pw put c 1 && etcdctl --user app:pw get a e
etcdctl --user app:pw get a f
etcdctl --user app:pw put a 1
etcdctl --user app:pw put w 1 && etcdctl --user app:pw put w 2 --prev-kv
etcdctl --user app:pw del w --prev-kv
etcdctl --user app:pw get --from-key y
etcdctl --user app:pw txn <<< $'value("w") = "1"\n\n\n\n'
etcdctl --user app:pw snapshot save file 2>&1 | tail -n 1
etcdctl --user root:secret lease grant 100 >granted && etcdctl --user app:pw put d 1 --lease=$(lease)
etcdctl --user root:secret put other 1 --lease=$(lease) && etcdctl --user app:pw lease revoke $(lease)
for call in 'alarm list' 'compaction 2' 'lease list' 'lease grant 100' "lease timetolive $(lease)"; do etcdctl $call; done
for call in 'alarm list' 'compaction 2' 'endpoint hashkv' 'move-leader 7777'; do etcdctl --user app:pw $call; done
etcdctl --user root:secret user delete root
etcdctl --user root:secret user revoke-role root root
etcdctl --user root:secret user revoke-role device app
etcdctl --user root:secret role revoke-permission app c
etcdctl --user root:secret role revoke-permission app c e && etcdctl --user app:pw get c
etcdctl --user root:secret user passwd app --interactive=false <<< new && etcdctl --user app:pw get a
etcdctl --user root:secret role delete app && etcdctl --user app:new user get app
etcdctl --user root:secret auth disable && etcdctl get c
"#;

#[test]
fn etcdctl_compares_and_changes_in_transactions_as_on_etcd() {
    same_as_etcd(TRANSACTIONS);
}

// `etcdctl` 3.6 panics on lease comparisons, so the gateway's script covers them.
const TRANSACTIONS: &str = r#"
etcdctl put a 1
etcdctl txn --interactive <<< $'create("a") = "2"\nmod("a") = "2"\nversion("a") = "1"\nvalue("a") = "1"\n\nput b 2\nget a\n\nget b\n\n'
etcdctl txn <<< $'create("a") > "2"\n\nput c 3\n\nget a\ndel b --prev-kv\n\n'
etcdctl txn <<< $'mod("a") < "3"\n\nput a 2 --prev-kv\n\n\n'
etcdctl txn <<< $'version("a") != "2"\n\n\nput a 3\nget a\n\n'
etcdctl txn <<< $'value("a") > "2"\n\n\n\n'
etcdctl txn <<< $'value("none") = ""\n\nget a\n\nget none\n\n'
etcdctl txn <<< $'create("none") = "0"\n\nget a\n\nget none\n\n'
etcdctl txn <<< $'version("none") > "-1"\nmod("none") != "-1"\n\n\n\n'
etcdctl txn <<< $'mod("none") = "-1"\n\n\n\n'
etcdctl txn -w json <<< $'\nput d 1\ndel a\nget --prefix ""\n\n\n'
etcdctl txn -w fields <<< $'\nget d\n\n\n'
etcdctl txn <<< $'\n\n\n'
etcdctl txn <<< $'\nput a 1\nput a 2\n\n\n'
etcdctl txn <<< $'\ndel --prefix a\nput a 2\n\n\n'
etcdctl txn <<< $'\ndel --from-key y\nput z 2\n\n\n'
etcdctl txn <<< $'\nput none 1 --lease=123\n\n\n'
{ echo; printf 'put %s 1\n' {1..129}; echo; echo; } | etcdctl txn
etcdctl get --prefix "" -w json
"#;

#[test]
fn etcdctl_watches_and_compacts_history_as_on_etcd() {
    same_as_etcd(HISTORY);
}

const HISTORY: &str = r#"
etcdctl put a 1
etcdctl put a 2
etcdctl put b 3
etcdctl del a
etcdctl put a 4
etcdctl put b end
until_text end etcdctl watch --prefix "" --rev 2
until_text end etcdctl watch b --rev 2 --prev-kv
until_text end etcdctl watch a c --rev 5 --prev-kv
until_text ZW5k etcdctl watch b --rev 7 --prev-kv -w json
until_text '"end"' etcdctl watch --prefix "" --rev 5 -- sh -c 'echo $ETCD_WATCH_EVENT_TYPE $ETCD_WATCH_KEY $ETCD_WATCH_VALUE'
until_text end etcdctl watch c --rev 8 & etcdctl put c end >/dev/null; wait
etcdctl compaction 5
etcdctl compaction 5
etcdctl compaction 100
etcdctl get a --rev 5
etcdctl get a --rev 4
etcdctl get a --rev 100
etcdctl get b --rev 6 -w json
etcdctl watch a --rev 3
until_text end etcdctl watch b --rev 6
etcdctl compaction 7 --physical
etcdctl get --prefix "" -w json
"#;

#[test]
fn etcdctl_watches_on_while_one_member_after_the_other_is_stopped() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let etcdctl = |words: &[&str]| {
        let command = client(&group.kv_member_ports(), "etcdctl", words)?;
        Process::start("etcdctl", command, group.scratch().join(words[0]))
    };
    let watch = etcdctl(&["watch", "key", "--rev=1"])?;
    let mut expected = String::new();
    let mut is_told = |value: &str| {
        etcdctl(&["put", "key", value])?.succeed(DEADLINE)?;
        writeln!(expected, "PUT\nkey\n{value}")?;
        eventually("the watch tells each change once", DEADLINE, || {
            let output = watch.output();
            // The client's log is JSON.
            let told = output.lines().filter(|line| !line.starts_with('{'));
            ensure!(told.eq(expected.lines()), "{output}");
            Ok(())
        })
    };
    is_told("first")?;
    for member in 1..=3 {
        let pid = || pid(&group.member_status(member)?);
        let stopped = eventually("the member answers", DEADLINE, pid)?;
        signal(stopped, Signal::TERM)?;
        eventually("the member is started again", DEADLINE, || {
            ensure!(pid()? != stopped, "no new process");
            Ok(())
        })?;
        group.all_ready()?;
        is_told(&member.to_string())?;
    }
    Ok(())
}

#[test]
fn etcdctl_holds_leases_locks_and_elections_as_on_etcd() {
    same_as_etcd(LEASES);
}

// etcd lists the keys of a lease in arbitrary order, so a lease has only one key when the script lists them.
const LEASES: &str = r#"
etcdctl lease list
etcdctl lease grant 1000 | tee granted
etcdctl put a 1 --lease=$(lease)
etcdctl get a -w json
etcdctl get a -w fields
etcdctl lease timetolive $(lease)
etcdctl lease timetolive $(lease) --keys
etcdctl lease timetolive $(lease) --keys -w json
etcdctl put b 2 --lease=$(lease)
etcdctl lease keep-alive --once $(lease)
etcdctl lease list
etcdctl put a 2
etcdctl put b 3 --ignore-lease
etcdctl lease revoke $(lease)
etcdctl get --prefix ""
etcdctl lease revoke $(lease)
etcdctl lease timetolive $(lease)
etcdctl lease keep-alive --once $(lease)
etcdctl put a 1 --lease=$(lease)
etcdctl lease grant 9000000001
etcdctl lease grant 100 -w json
etcdctl lease grant 5 | tee granted
etcdctl put short 1 --lease=$(lease) && until_text '"DELETE"' etcdctl watch short --rev 2 -- sh -c 'echo $ETCD_WATCH_EVENT_TYPE'
etcdctl lock lock -- sh -c 'echo $ETCD_LOCK_KEY'
etcdctl lock lock false
until_text lock/ etcdctl lock lock
until_text me etcdctl elect election me
etcdctl get --prefix ""
etcdctl elect election me &>/dev/null & until_text me etcdctl elect -l election; kill %1; wait
"#;

#[test]
fn etcdctl_maintains_members_as_on_etcd() {
    same_as_etcd(MAINTENANCE);
}

// Omits `check perf`, which benchmarks the machine for a minute.
const MAINTENANCE: &str = r#"
etcdctl put a 1
etcdctl member list
etcdctl member list -w json
etcdctl member list -w fields
etcdctl endpoint health
etcdctl endpoint health --cluster
etcdctl endpoint status
etcdctl endpoint status -w json
etcdctl endpoint status --cluster -w fields
etcdctl endpoint hashkv
etcdctl endpoint hashkv --cluster -w json
etcdctl alarm list
etcdctl alarm disarm
etcdctl auth status
etcdctl user list
etcdctl user get root
etcdctl role list
etcdctl defrag
etcdctl defrag --cluster
etcdctl snapshot save snapshot
etcdutl snapshot status snapshot -w json
etcdutl snapshot restore snapshot --data-dir restored 2>/dev/null
etcdctl move-leader 7777
etcdctl move-leader $(follower)
etcdctl get a
etcdctl check datascale 2>/dev/null
"#;

/// `check perf` writes for a minute. Its verdict depends on the machine's speed, so only errors count.
#[test]
fn etcdctl_checks_the_performance_without_an_error() {
    let store = Store::judged().start(3).unwrap();
    let etcdctl = |arguments: &[&str]| {
        let etcdctl = client(&[store.leader], "etcdctl", arguments).unwrap();
        outcome(etcdctl).unwrap().1
    };
    let told = etcdctl(&["check", "perf", "--auto-compact", "--auto-defrag"]);
    assert!(
        told.contains(" writes/s") && !told.to_lowercase().contains("error"),
        "{told}"
    );
    assert_eq!(etcdctl(&["get", "--prefix", ""]), "", "keys that it left");
}

#[test]
fn etcdctl_is_told_why_where_it_cannot_do_what_it_does_on_etcd() {
    let commands = [
        "member add other --peer-urls=http://127.0.0.1:1",
        "member remove 1",
        "member update 1 --peer-urls=http://127.0.0.1:1",
        "member promote 1",
        "downgrade validate 3.5",
        "downgrade enable 3.5",
        "downgrade cancel",
    ];
    let script = commands.map(|command| format!("etcdctl {command} 2>&1 | tail -n 1"));
    let told = transcript(Store::Quorate, &script.join("\n"));
    let reasons: BTreeSet<_> = told.lines().filter(|line| line.starts_with("Error")).collect();
    assert_eq!(told.matches("exit status 1").count(), commands.len(), "{told}");
    expect![[r#"
        {
            "Error: rpc error: code = Unimplemented desc = members are managed by the operator (`spec.replicas`), or by `quorate-agent members`",
            "Error: rpc error: code = Unimplemented desc = the version is determined by the deployed binary: see `kubectl quorate upgrade --check`",
        }
    "#]].assert_debug_eq(&reasons);
}

#[test]
fn etcdctl_mirrors_keys_as_on_etcd() {
    same_as_etcd(MIRROR);
}

const MIRROR: &str = r#"
etcdctl put from/a old
etcdctl make-mirror --prefix from/ --dest-prefix to/ $URL >/dev/null & until_text old etcdctl watch to/a --rev 1; etcdctl put from/a new; until_text new etcdctl watch to/a --rev 1; kill $(jobs -p)
"#;

#[test]
fn json_gateway_answers_as_etcds() {
    same_as_etcd(GATEWAY);
}

const GATEWAY: &str = r#"
ask /v3/kv/put --data '{"key":"YQ==","value":"MQ=="}'
ask /v3/kv/put --data '{"key":"YQ==","value":"Mg==","prev_kv":true}'
ask /v3/kv/range --data '{"key":"YQ=="}'
ask /v3/kv/range --data '{"key":"AA==","range_end":"AA==","limit":"1","keys_only":true}'
ask /v3/kv/range --data '{"key":"YQ==","revision":"100"}'
ask /v3/kv/txn --data '{"compare":[{"target":"VALUE","key":"YQ==","value":"Mg=="}],"success":[{"request_put":{"key":"Yg==","value":"ZW5k"}},{"request_range":{"key":"YQ=="}}]}'
ask /v3/kv/txn --data '{"compare":[{"target":"LEASE","key":"YQ==","lease":"1","result":"LESS"}],"success":[{"request_range":{"key":"Yg=="}}]}'
ask /v3/kv/txn --data '{"compare":[{"target":"CREATE","key":"YQ==","create_revision":"9","result":"GREATER"}],"failure":[{"request_delete_range":{"key":"YQ=="}}]}'
until_text ZW5k curl --silent --no-buffer --noproxy '*' $URL/v3/watch --data '{"create_request":{"key":"Yg==","start_revision":"2"}}'
until_text DELETE curl --silent --no-buffer --noproxy '*' $URL/v3/watch --data '{"create_request":{"key":"YQ==","start_revision":"2","filters":["NOPUT"]}}'
until_text ZW5k curl --silent --no-buffer --noproxy '*' $URL/v3/watch --data '{"create_request":{"key":"AA==","range_end":"AA==","start_revision":"2","filters":["NODELETE"]}}'
ask /v3/kv/deleterange --data '{"key":"Yg==","prev_kv":true}'
ask /v3/kv/compaction --data '{"revision":"3"}'
ask /v3/kv/range --data '{"key":"YQ==","revision":"2"}'
ask /v3/lease/grant --data '{"TTL":"1000"}'
ask /v3/lease/grant --data '{"TTL":"1000","ID":"77"}'
ask /v3/lease/grant --data '{"TTL":"1000","ID":"77"}'
ask /v3/election/leader --data '{"name":"ZQ=="}'
ask /v3/election/campaign --data '{"name":"ZQ==","lease":"77","value":"MQ=="}' | head -n 1 >won; cat won
ask /v3/election/proclaim --data "{$(grep -o '"leader":{[^}]*}' won),\"value\":\"ZW5k\"}"
ask /v3/election/leader --data '{"name":"ZQ=="}'
until_text ZW5k curl --silent --no-buffer --noproxy '*' $URL/v3/election/observe --data '{"name":"ZQ=="}'
ask /v3/election/resign --data "{$(grep -o '"leader":{[^}]*}' won)}"
ask /v3/election/proclaim --data "{$(grep -o '"leader":{[^}]*}' won),\"value\":\"Mg==\"}"
ask /v3/lease/revoke --data '{"ID":"77"}'
ask /v3/lease/revoke --data '{"ID":"77"}'
ask /v3/kv/put --data '{"key":"YQ==","lease":"78"}'
ask /v3/kv/put --data '{"value":"YQ=="}'
ask /v3/kv/put --data '{"key":"*"}' | tail -n 1
ask /v3/kv/put --data '{' | tail -n 1
ask /v3/kv/put
ask /v3/maintenance/status --data '{}'
ask /v3/cluster/member/list --data '{}'
ask /version
ask /health
ask /readyz
ask /livez
"#;
