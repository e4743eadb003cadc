//! What a site brings from etcd keeps working: its certificates and revocation lists, its monitoring, and the watches
//! and locks of clients that run while it changes passwords.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::etcd::programs;
use e2e::machines::Machines;
use e2e::process::Process;
use e2e::program::stock;
use e2e::{Group, Setup, Site};
use serde_json::json;
use tempfile::TempDir;

/// Writes `NAME.crt` and `NAME.key` for each kind of certificate, the bundle `trusted.crt`, and the list `revoked.der`.
const CERTIFY: &str = r#"
set -e
issue() { openssl req -x509 -nodes -subj "/CN=$1" -keyout $1.key -out $1.crt -addext subjectAltName=${SAN-IP:127.0.0.1} "${@:2}"; }
curve() { echo -newkey ec -pkeyopt ec_paramgen_curve:$1; }
by() { echo -CA $1.crt -CAkey $1.key -addext basicConstraints=CA:FALSE; }
issue ca $(curve P-256); issue ca384 $(curve P-384); issue ca521 $(curve P-521); issue self-signed $(curve P-256)
cat ca.crt ca384.crt ca521.crt self-signed.crt > trusted.crt
for name in store root stranger revoked; do issue $name $(curve P-256) $(by ca); done
issue p521 $(curve P-521) $(by ca)
issue ed25519 -newkey ed25519 $(by ca)
issue sha512 $(curve P-256) $(by ca) -sha512
issue sha512-by-p384 $(curve P-256) $(by ca384) -sha512
for bits in 256 384 512; do issue sha$bits-by-p521 $(curve P-256) $(by ca521) -sha$bits; done
issue ca-flag $(curve P-256) -CA ca.crt -CAkey ca.key
issue any-usage $(curve P-256) $(by ca) -addext extendedKeyUsage=anyExtendedKeyUsage
issue sha1 $(curve P-256) $(by ca) -sha1
issue untrusted $(curve P-256)
SAN=DNS:other.example issue other-host $(curve P-256) $(by ca)
printf '[ca]\ndefault_ca=own\n[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\ndefault_crl_days=1\n' > ca.cnf
touch index; echo 01 > number
openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key -revoke revoked.crt
openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key -gencrl | openssl crl -outform DER -out revoked.der
echo certified
"#;

/// Adds `root`, and `app` with the right to the prefix `app/`.
const USERS: &str = "etcdctl user add root:pw && etcdctl user grant-role root root && etcdctl role add app &&
    etcdctl role grant-permission app --prefix readwrite app/ && etcdctl user add app:pw && etcdctl user grant-role app app";

/// The client address of each member.
fn endpoints(group: &Group) -> Vec<String> {
    let ports = group.kv_member_ports().into_iter();
    Vec::from_iter(ports.map(|port| format!("127.0.0.1:{port}")))
}

/// A script that runs in `place` with `etcdctl` on its path, and with `$URL` as its endpoints.
fn shell(place: &Path, url: &str, script: &str) -> anyhow::Result<Command> {
    let mut shell = Command::new("bash");
    let script = format!("PATH={}:$PATH; exec 2>&1; {script}", programs()?.display());
    shell
        .args(["-c", &script])
        .current_dir(place)
        .env("no_proxy", "*");
    shell.env("URL", url).env("ETCDCTL_ENDPOINTS", url);
    // By default `etcdctl` gives a login 2 s, which a busy machine may need for the hash alone.
    for timeout in ["ETCDCTL_DIAL_TIMEOUT", "ETCDCTL_COMMAND_TIMEOUT"] {
        shell.env(timeout, format!("{}s", DEADLINE.as_secs()));
    }
    Ok(shell)
}

/// Runs a script, which must print `part`.
fn prints(place: &Path, url: &str, script: &str, part: &str) -> anyhow::Result<()> {
    let output = String::from_utf8(shell(place, url, script)?.output()?.stdout)?;
    ensure!(
        output.contains(part),
        "`{script}` prints no `{part}`, but: {output}"
    );
    Ok(())
}

#[test]
fn certificates_are_accepted_or_logged_and_monitoring_needs_none() -> anyhow::Result<()> {
    stock("openssl", "openssl")?;
    let (place, metrics) = (TempDir::new()?, format!("127.0.0.1:{}", e2e::ports::free_run(1)?));
    let file = |name| place.path().join(name);
    prints(place.path(), "", CERTIFY, "certified")?;
    let options = json!({
        "tls": {"certFile": file("store.crt"), "keyFile": file("store.key")}, "clientCaFile": file("trusted.crt"),
        "clientCrlFile": file("revoked.der"), "allowedClientHostnames": ["app.example", "127.0.0.1"], "metricsListen": metrics,
    });
    let group = Setup::kv().members(1).options(options).local()?;
    let url = format!("https://{}", group.member_address(1)?);
    let prints = |script: &str, part: &str| prints(place.path(), &url, script, part);
    let curl = |name, tls| {
        format!("curl -sS --tls-max {tls} --cacert ca.crt --cert {name}.crt --key {name}.key $URL/version")
    };
    let accepted = "p521 ed25519 sha512 sha512-by-p384 sha256-by-p521 sha384-by-p521 sha512-by-p521 ca-flag self-signed any-usage";
    for name in accepted.split(' ') {
        prints(&curl(name, "1.2"), "etcdserver")?;
        prints(&curl(name, "1.3"), "etcdserver")?;
    }
    let with_certificate = |name: &str, script: &str, part: &str| {
        let export = format!("export ETCDCTL_CACERT=ca.crt ETCDCTL_CERT={name}.crt ETCDCTL_KEY={name}.key");
        prints(&format!("{export}; {script}"), part)
    };
    for (name, reason) in [
        ("revoked", "is revoked"),
        ("untrusted", "is not signed by a trusted CA"),
        ("sha1", "such as SHA-1"),
        (
            "other-host",
            "`other-host` is valid for none of allowedClientHostnames",
        ),
    ] {
        // OpenSSL itself refuses to present SHA-1.
        let get = "ETCDCTL_COMMAND_TIMEOUT=1s ETCDCTL_DIAL_TIMEOUT=1s etcdctl get k || echo refused";
        with_certificate(name, get, "refused")?;
        eventually("the log has the reason and the address", DEADLINE, || {
            let log = fs::read_to_string(group.member_dir("kv-0").join("log"))?;
            ensure!(
                log.lines()
                    .any(|line| line.contains(reason) && line.contains("127.0.0.1")),
                "{name}: {log}"
            );
            Ok(())
        })?;
    }
    let enable = format!("etcdctl put k v && {USERS} && etcdctl auth enable");
    with_certificate("root", &enable, "Authentication Enabled")?;
    with_certificate("stranger", "etcdctl endpoint health", "is healthy")?;
    with_certificate("stranger", "etcdctl get k", "permission denied")?;
    check_monitoring(&group, &metrics)?;
    check_open_connection(&group, place.path())?;
    // A revocation list that cannot be used makes the group degraded.
    fs::write(file("revoked.der"), "no list")?;
    group
        .await_cli("status --check", 4, "a revocation list is invalid")
        .map(drop)
}

/// Newly applied host names also refuse the requests of a connection that is already open.
fn check_open_connection(group: &Group, place: &Path) -> anyhow::Result<()> {
    let url = format!("https://{}", group.member_address(1)?);
    let script =
        "exec curl -sN --rate 10/s --cacert ca.crt --cert root.crt --key root.key \"$URL/version?[1-1200]\"";
    let client = Process::start("curl", shell(place, &url, script)?, place.join("curl.log"))?;
    client.await_output("etcdserver")?;
    let names = json!({"service": {"kind": "kv", "allowedClientHostnames": ["other.example"]}});
    group.cli_with_file("config apply --yes", &names)?;
    client.await_output("valid for none of allowedClientHostnames")
}

/// Checks the plain ports of a group that has had one put.
fn check_monitoring(group: &Group, metrics: &str) -> anyhow::Result<()> {
    let admin = group.admin_address(1)?.to_string();
    for (port, path, part) in [
        (metrics, "metrics", "\netcd_mvcc_put_total 1\n"),
        (
            metrics,
            "metrics",
            "\netcd_server_version{server_version=\"3.6.7\"} 1\n",
        ),
        (metrics, "metrics", "\nprocess_cpu_seconds_total "),
        (metrics, "metrics", "\nprocess_open_fds "),
        (admin.as_str(), "metrics", "\netcd_server_id{"),
        (metrics, "health", r#"{"health":"true""#),
        (metrics, "readyz?verbose", "[+]data_corruption ok\nok\n"),
        (metrics, "v3/kv/range", "this port has only"),
        (metrics, "v1/kv/k", "this port has only"),
    ] {
        prints(group.scratch(), "", &format!("curl -s '{port}/{path}'"), part)?;
    }
    Ok(())
}

/// Starts a member with mTLS and these allowed host names. Then starts an edge cache with mTLS, and one without TLS.
fn start_with_caches(machines: &mut Machines, hostnames: &[&str]) -> anyhow::Result<()> {
    let place = machines.scratch();
    let certify = format!("SAN=IP:10.0.0.1,IP:10.0.0.2 {CERTIFY}");
    prints(place, "", &certify, "certified")?;
    let tls = json!({"certFile": place.join("store.crt"), "keyFile": place.join("store.key")});
    let service =
        json!({"kind": "kv", "listen": "0.0.0.0:2379", "tls": tls, "clientCaFile": place.join("ca.crt")});
    let cache = |service| json!({"seeds": ["10.0.0.1"], "role": "cache", "service": service});
    let mut member = json!({"seeds": ["10.0.0.1"], "service": service});
    member["service"]["allowedClientHostnames"] = json!(hostnames);
    for (number, fields) in (1..).zip([member, cache(service), cache(json!({"kind": "kv"}))]) {
        machines.configure(number, &fields)?;
        machines.start_configured(number)?;
    }
    Ok(())
}

/// Checks the HTTP status of a put with the certificate `name`. The status of a closed connection is `000`.
fn put_gets(place: &Path, url: &str, name: &str, status: &str) -> anyhow::Result<()> {
    let put = format!(
        "curl -s -w '[%{{http_code}}]' --cacert ca.crt --cert {name}.crt --key {name}.key -X PUT -d v $URL/v1/kv/k"
    );
    prints(place, url, &put, &format!("[{status}]"))
}

#[test]
fn new_edge_cache_admits_only_its_groups_client_hostnames() -> anyhow::Result<()> {
    Setup::kv().on_idle_machines(|machines| {
        start_with_caches(machines, &["10.0.0.1"])?;
        let put_gets = |url, name, status| put_gets(machines.scratch(), url, name, status);
        eventually("the cache serves", DEADLINE, || {
            put_gets("https://10.0.0.2:2379", "root", "200")
        })?;
        put_gets("https://10.0.0.2:2379", "other-host", "000")?;
        eventually("the cache without a client CA gives up", DEADLINE, || {
            let status = machines.outcome(3, &["status"])?.1;
            ensure!(status.contains("serves no client"), "{status}");
            Ok(())
        })?;
        put_gets("http://10.0.0.3:2391", "root", "503")
    })
}

#[test]
fn edge_cache_of_a_group_without_rules_serves_at_the_port_that_status_shows() -> anyhow::Result<()> {
    Setup::kv().on_idle_machines(|machines| {
        start_with_caches(machines, &[])?;
        eventually("the cache serves", DEADLINE, || {
            put_gets(machines.scratch(), "https://10.0.0.2:2379", "other-host", "200")
        })?;
        let status = machines.outcome(2, &["status"])?.1;
        ensure!(status.contains("10.0.0.2:2379"), "{status}");
        Ok(())
    })
}

#[test]
fn right_to_write_all_keys_is_not_enough_to_compact() -> anyhow::Result<()> {
    let group = Setup::kv().members(1).local()?;
    let url = group.member_address(1)?.to_string();
    let prints = |script: &str, part: &str| prints(group.scratch(), &url, script, part);
    let grant = "etcdctl role grant-permission app --prefix readwrite ''";
    prints(
        &format!("{USERS} && {grant} && etcdctl auth enable"),
        "Authentication Enabled",
    )?;
    prints("etcdctl --user app:pw put k v", "OK")?;
    prints("etcdctl --user app:pw compaction 2", "permission denied")?;
    prints("etcdctl --user root:pw compaction 2", "compacted revision 2")
}

#[test]
fn raised_alarm_shows_at_every_member_until_it_is_disarmed() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let urls = endpoints(&group);
    let at = |member: usize, script: &str, part: &str| prints(group.scratch(), &urls[member], script, part);
    let raise =
        r#"curl -s $URL/v3/maintenance/alarm -d '{"action": "ACTIVATE", "memberID": 9, "alarm": "CORRUPT"}'"#;
    eventually("the alarm is raised", DEADLINE, || {
        at(0, raise, r#""alarm":"CORRUPT""#)
    })?;
    for (script, part) in [
        ("curl -s $URL/readyz", "[-]data_corruption failed"),
        ("curl -s $URL/readyz?exclude=data_corruption", "ok"),
        ("curl -s $URL/health", "ALARM CORRUPT"),
        ("etcdctl endpoint status", "alarm:CORRUPT"),
        ("etcdctl put k v", "corrupt cluster"),
        (
            "curl -s -X PUT -d v $URL/v1/kv/k?consistent=false",
            "the alarm CORRUPT is raised",
        ),
    ] {
        at(1, script, part)?;
    }
    at(2, "etcdctl alarm disarm", "alarm:CORRUPT")?;
    at(1, "etcdctl put k v && curl -s $URL/health", r#"{"health":"true""#)
}

#[test]
fn watches_and_locks_continue_when_authentication_is_enabled_or_a_password_is_set() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let urls = endpoints(&group);
    let (place, urls) = (group.scratch(), urls.join(","));
    let as_root = |script: &str, part: &str| {
        prints(
            place,
            &urls,
            &format!("export ETCDCTL_USER=root:pw; {script}"),
            part,
        )
    };
    let client = |name: &str, words: &str| {
        let command = shell(place, &urls, &format!("exec etcdctl --user app:pw {words}"))?;
        Process::start(name, command, place.join(name))
    };
    eventually("users can be added", DEADLINE, || {
        as_root("etcdctl role add first", "created")
    })?;
    as_root(&format!("{USERS} && etcdctl put app/door/holder me"), "OK")?;
    let (watcher, waiter) = (
        client("watcher", "watch --prefix app/ --rev 1")?,
        client("waiter", "lock app/door")?,
    );
    eventually("the watcher sees the waiter's key", DEADLINE, || {
        ensure!(
            watcher.output().matches("PUT").count() == 2,
            "{}",
            watcher.output()
        );
        Ok(())
    })?;
    for (step, change) in ["auth enable", "user passwd app --interactive=false <<< pw"]
        .iter()
        .enumerate()
    {
        as_root(
            &format!("etcdctl {change} && etcdctl put app/k after-{step}"),
            "OK",
        )?;
        watcher.await_output(&format!("after-{step}"))?;
    }
    as_root("etcdctl del app/door/holder", "1")?;
    waiter.await_output("app/door/")
}

#[test]
fn client_is_revoked_although_the_servers_certificate_cannot_be_reloaded() -> anyhow::Result<()> {
    stock("openssl", "openssl")?;
    let place = TempDir::new()?;
    let file = |name| place.path().join(name);
    prints(place.path(), "", CERTIFY, "certified")?;
    let options = json!({
        "tls": {"certFile": file("store.crt"), "keyFile": file("store.key")}, "clientCaFile": file("trusted.crt"),
        "clientCrlFile": file("revoked.der"),
    });
    let group = Setup::kv().members(1).options(options).local()?;
    let url = format!("https://{}", group.member_address(1)?);
    let get = "curl -sS --cacert ca.crt --cert root.crt --key root.key $URL/version";
    prints(place.path(), &url, get, "etcdserver")?;
    fs::write(file("store.key"), "")?;
    let revoke = "ca() { openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key \"$@\"; }
        ca -revoke root.crt && ca -gencrl -out next && mv next revoked.der && echo listed";
    prints(place.path(), "", revoke, "listed")?;
    eventually("the client is refused", DEADLINE, || {
        prints(place.path(), &url, get, "certificate revoked")
    })
}
