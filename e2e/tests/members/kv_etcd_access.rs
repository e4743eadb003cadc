//! etcd clients can authenticate to a store that requires certificates and tokens, using their usual etcd options.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::etcd::programs;
use e2e::process::Process;
use e2e::program::unpacked;
use e2e::{Group, Setup, Site as _};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::json;

const APP: &str = "app-0123456789abcdef";
const PATRONI: &str = "patroni-0123456789abcdef";

/// A script that acquires and renews the primary's lock with Patroni's own client. Its argument is Patroni's
/// configuration.
const LEAD: &str = "
import json, sys
from patroni.dcs import get_dcs
store = get_dcs(json.loads(sys.argv[1]))
store.get_cluster()
assert store.attempt_to_acquire_leader()
while not store.get_cluster().leader:
    store.watch(None, 0.1)
assert store.update_leader(None)
print('leader:', store.get_cluster().leader.name)
";

/// Writes `ca.crt`, and `NAME.crt` and `NAME.key` for each name.
fn certify(place: &Path, names: &[&str]) -> anyhow::Result<()> {
    let named = |name: &str| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()])?;
        params.distinguished_name.push(DnType::CommonName, name);
        anyhow::Ok(params)
    };
    let mut ca = named("test CA")?;
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
    fs::write(place.join("ca.crt"), ca.pem())?;
    for name in names {
        let key = KeyPair::generate()?;
        let certificate = named(name)?.signed_by(&key, &ca)?;
        fs::write(place.join(format!("{name}.crt")), certificate.pem())?;
        fs::write(place.join(format!("{name}.key")), key.serialize_pem())?;
    }
    Ok(())
}

/// Starts the only member of a group again, with certificates and tokens. `local` has no options for them.
fn guard(group: &mut Group) -> anyhow::Result<Process> {
    group.stop()?;
    let place = group.scratch();
    certify(place, &["store", "app", "stranger"])?;
    let tokens = json!({"tokens": [
        {"name": "app", "token": APP, "access": "write", "prefix": "app/"},
        {"name": "patroni", "token": PATRONI, "access": "write", "prefix": "/service/"},
    ]});
    fs::write(place.join("tokens.json"), tokens.to_string())?;
    group.run_member("kv-0", |config| {
        let service = &mut config["service"];
        service["tokensFile"] = json!(place.join("tokens.json"));
        service["tls"] = json!({"certFile": place.join("store.crt"), "keyFile": place.join("store.key")});
        service["clientCaFile"] = json!(place.join("ca.crt"));
    })
}

#[test]
fn etcdctl_and_patroni_get_in_with_certificates_and_passwords() -> anyhow::Result<()> {
    let mut group = Setup::kv().members(1).local()?;
    let host = group.member_address(1)?.to_string();
    let _member = guard(&mut group)?;
    let place = group.scratch();
    let printed = |mut command: Command| {
        command.current_dir(place);
        let mut client = Process::start("a client", command, place.join("client.output"))?;
        client.wait(DEADLINE)?;
        anyhow::Ok(client.output())
    };
    let etcdctl = |name: &str, words: &str| {
        let mut command = Command::new(programs()?.join("etcdctl"));
        command.args(["--cacert=ca.crt", &format!("--endpoints=https://{host}")]);
        command.args([format!("--cert={name}.crt"), format!("--key={name}.key")]);
        command.args(words.split(' '));
        printed(command)
    };
    eventually("the name in a certificate is a user", DEADLINE, || {
        let told = etcdctl("app", "put app/k 1")?;
        ensure!(told == "OK\n", "{told}");
        Ok(())
    })?;
    let password = format!("--user=app:{APP} get app/k");
    for (name, words, expected) in [
        ("app", "put other 1", "etcdserver: permission denied"),
        ("stranger", "get app/k", "etcdserver: permission denied"),
        ("stranger", "--user=app:guess get app/k", "authentication failed"),
        ("stranger", &password, "app/k\n1\n"),
    ] {
        let told = etcdctl(name, words)?;
        assert!(told.contains(expected), "{name}, {words}: {told}");
    }

    let settings = json!({
        "scope": "db", "name": "node", "ttl": 30, "loop_wait": 10, "retry_timeout": 10,
        "etcd3": {
            "hosts": [host], "protocol": "https", "username": "patroni", "password": PATRONI,
            "cacert": "ca.crt", "cert": "stranger.crt", "key": "stranger.key",
        },
    });
    let modules = unpacked("patroni")?.join("usr/lib/python3/dist-packages");
    // Use Debian's Python, which has the modules. The search path may hold another one.
    let mut patroni = Command::new("/usr/bin/python3");
    patroni.args(["-c", LEAD, &settings.to_string()]);
    patroni.env("PYTHONPATH", modules);
    let told = printed(patroni)?;
    assert!(told.contains("leader: node"), "{told}");
    Ok(())
}
