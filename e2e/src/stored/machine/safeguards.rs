//! What log formats 13 to 15 added to a group on a machine.
//!
//! Every group stores its format, its clocks and the hash of its log by itself, so those need no step here.

use std::fs;
use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use operator_api::ServiceKind;
use serde_json::json;

use super::formats::{Stored, has, serves};
use super::{DISK, HOST, start_with};
use crate::Site;
use crate::clock::{DEADLINE, eventually};
use crate::ipxe::Ticket;
use crate::machines::Machines;
use crate::namespace::run;
use crate::program::agent;

/// The file on the machine's disk that says that a release has stored these things.
pub(super) const MARK: &str = "safeguards";

impl Stored<'_> {
    /// Stores a boot server's former rules, an installer, a deadline, an ignored serial number and a trashed profile.
    pub(super) fn store_safeguards(&self) -> anyhow::Result<()> {
        self.put("guarded", "guarded")?;
        let names = json!([{"pattern": "^guarded$", "refuse": true}]);
        let rules = json!([{"config": {"options": {"service.kind": "tftp", "service.names": names}}}]);
        self.admin("config/former-rules")?
            .post(&rules.to_string())
            .text()?;

        let input = format!("{DISK}/input");
        fs::create_dir_all(self.0.disk(1).join("input"))?;
        self.write("input/script", "#!ipxe\necho safeguards\n")?;
        self.write("input/undionly.kpxe", "undionly.kpxe")?;
        let boot = format!("boot --loaders {input} --script {input}/script --profile");
        self.run(&format!(
            "{boot} marked --installs; {boot} trashed; profiles rm trashed"
        ))?;
        fs::remove_dir_all(self.0.disk(1).join("input"))?;

        // The checks run ten minutes after this.
        let deadline = SystemTime::UNIX_EPOCH.elapsed()? + Duration::from_secs(300);
        let late = json!({
            "device": "52:54:00:00:00:0a", "action": "assign", "profile": "owned", "once": true,
            "variables": {"disk": "sda"}, "installBeforeUnixMs": deadline.as_millis(),
        });
        self.admin("boot/devices")?
            .post(&json!({"edits": [late]}).to_string())
            .text()?;
        self.run("devices ignore serial:SH").map(drop)
    }

    /// Checks for all of that. It works once, because it drops the former rules.
    pub(super) fn check_safeguards(&self, is_restored: bool) -> anyhow::Result<()> {
        ensure!(serves("guarded", "guarded").is_err(), "the former rules are lost");
        self.run("config former-rules --drop")?;
        eventually("the file is served", DEADLINE, || serves("guarded", "guarded"))?;

        has(&self.run("profiles show marked")?, "installs")?;

        let server = format!("{HOST}:80");
        eventually("the deadline has passed", DEADLINE, || {
            has(&self.run("devices show 52:54:00:00:00:0a")?, "expired")
        })?;
        self.run("profiles assign marked 52:54:00:00:00:0b --once --again")?;
        let ticket = Ticket::select(&server, "52540000000b__5348")?.context("no ticket")?;
        ensure!(ticket.confirm(&server)?);
        let shown = self.run("devices show 52:54:00:00:00:0b")?;
        ensure!(
            !shown.contains("serial:SH"),
            "an ignored serial number was learned: {shown}"
        );

        // No backup has the trash.
        if !is_restored {
            self.run("files undelete --prefix quorate-boot/profiles/trashed/; profiles show trashed")?;
        }
        Ok(())
    }
}

/// Leaves the data directory of a store whose group requires a client CA. The other checks could not reach such a store.
pub(super) fn store_protections(machines: &mut Machines) -> anyhow::Result<()> {
    let disk = machines.disk(1);
    let [key, certificate] = ["tls.key", "tls.crt"].map(|name| disk.join(name).display().to_string());
    let request = "req -x509 -newkey ed25519 -nodes -days 36500 -subj /CN=store";
    let files = ["-keyout", &key, "-out", &certificate];
    run("openssl", &Vec::from_iter(request.split(' ').chain(files)))?;
    let certificate = format!("{DISK}/tls.crt");
    let tls = json!({"certFile": certificate, "keyFile": format!("{DISK}/tls.key")});
    let service = json!({"kind": ServiceKind::Kv, "tls": tls, "clientCaFile": certificate});
    start_with(machines, &[agent()?.into()], service, "")?;
    machines.await_cli(&format!("config show --dir {DISK}/kv"), 0, "clientCaFile")?;
    machines.kill(1);
    Ok(fs::rename(disk.join("kv"), disk.join("protected"))?)
}

/// Checks that a store still requires its client CA, and that its group stores it once the machine's file names it.
pub fn check_protections(machines: &mut Machines) -> anyhow::Result<()> {
    let disk = machines.disk(1);
    fs::rename(disk.join("protected"), disk.join("kv"))?;
    let [certificate, key] = ["tls.crt", "tls.key"].map(|name| format!("{DISK}/{name}"));
    let mut service = json!({"kind": ServiceKind::Kv, "tls": {"certFile": certificate, "keyFile": key}});
    let read = || {
        crate::curl("https://127.0.0.1:2391/v1/kv/a")
            .args(["--insecure"])
            .on(1)
    };
    super::configure(machines, service.clone())?;
    machines.start_configured(1)?;
    machines.await_log(1, "service.clientCaFile")?;
    ensure!(!read().response().is_ok_and(|(status, _)| status == 200));
    service["clientCaFile"] = json!(certificate);
    start_with(machines, &[agent()?.into()], service, "")?;
    machines
        .await_cli(&format!("config show --dir {DISK}/kv"), 0, "clientCaFile")
        .map(drop)
}
