//! What log formats 7 to 12 and continuous backup added to a group on a machine.
//!
//! Format 10 is missing, because it only keeps small downloads out of the log.

use std::fs;

use anyhow::{Context, ensure};
use operator_api::ServiceKind;
use serde_json::{Value, json};

use super::{DISK, HOST, HUB, Origin, PASSWORD, boots_its_disk, etcd, is_restored, safeguards};
use crate::adc_user::AdcIdentity;
use crate::archive::await_archived_by;
use crate::clock::{DEADLINE, eventually};
use crate::curl::Curl;
use crate::ipxe::Ticket;
use crate::machines::Machines;
use crate::{AdcUser, Admin, Site, curl};

/// The machine's group of one service.
pub(super) struct Stored<'a>(pub(super) &'a Machines, pub(super) ServiceKind);

impl Stored<'_> {
    /// Stores everything. The file `middle` gets the log index before the last changes.
    pub(super) fn store(&self) -> anyhow::Result<()> {
        match self.1 {
            ServiceKind::Tftp => self.store_trash().and_then(|()| self.store_devices()),
            ServiceKind::Kv => self.store_session_and_lease(),
            ServiceKind::Adc => self.store_hub(),
            ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
        }?;
        self.try_config()?;
        self.write("scoped", &self.run("tokens create keeper --scope backup")?)?;
        self.write(safeguards::MARK, "")?;
        if self.1 == ServiceKind::Tftp {
            self.store_safeguards()?;
        }
        self.rotate()?;
        self.mark("middle")?;
        self.write("middle", &self.await_archived()?.to_string())?;
        self.mark("latest")?;
        if self.1 == ServiceKind::Kv {
            alarm("ACTIVATE", "CORRUPT")?;
            alarm("DEACTIVATE", "CORRUPT")?;
            alarm("ACTIVATE", "NOSPACE")?;
        }
        self.await_archived().map(drop)
    }

    /// Checks for everything. It works once, because it also undeletes a file, disarms an alarm and lifts a ban.
    pub(super) fn check(&self, origin: Origin) -> anyhow::Result<()> {
        let is_restored = is_restored(self.1, origin);
        let mark = if origin == Origin::Middle {
            "middle"
        } else {
            "latest"
        };
        match self.1 {
            ServiceKind::Tftp => self.check_files(mark, is_restored),
            ServiceKind::Kv => self.check_store(mark),
            ServiceKind::Adc => self.check_hub(mark),
            ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
        }?;
        if self.1 == ServiceKind::Tftp && self.0.disk(1).join(safeguards::MARK).exists() {
            self.check_safeguards(is_restored)?;
        }
        has(&self.run("config history")?, "tried-message")?;
        // A restore revokes these tokens.
        let record = self.admin_as(&self.read("scoped")?, "backup/record");
        let (status, said) = record.post(r#"{"isComplete": true}"#).response()?;
        let is_expected = if is_restored { status == 401 } else { status < 300 };
        ensure!(is_expected, "the scoped token gets {status}: {said}");
        Ok(())
    }

    /// Waits until the archive has all changes, and returns their last index.
    pub(super) fn await_archived(&self) -> anyhow::Result<u64> {
        let status = await_archived_by(&Admin::new()?, || self.0.status(1))?;
        Ok(status.covered_index)
    }

    /// Makes a TFTP group compact its log into a snapshot, with large entries that change nothing.
    pub(super) fn compact(&self) -> anyhow::Result<()> {
        let edit = json!({"device": "db", "variables": {"large": "x".repeat(8000)}});
        let file = self.0.scratch().join("edits");
        fs::write(
            &file,
            json!({"edits": vec![edit; 200], "dryRun": true}).to_string(),
        )?;
        let body = ["--data-binary", &format!("@{}", file.display())];
        let stored = self.0.status(1)?.commit_index;
        eventually("a snapshot has all that is stored", DEADLINE, || {
            self.admin("boot/devices")?.args(body).text()?;
            ensure!(self.0.status(1)?.detail.context("no detail")?.snapshot_index > stored);
            Ok(())
        })
    }

    /// Runs commands that are separated by semicolons, and returns their output.
    pub(super) fn run(&self, lines: &str) -> anyhow::Result<String> {
        let one = |line| self.0.cli(&format!("{line} --dir {DISK}/{}", self.1));
        lines.split("; ").map(one).collect()
    }

    fn read(&self, name: &str) -> anyhow::Result<String> {
        Ok(fs::read_to_string(self.0.disk(1).join(name))?.trim().to_owned())
    }

    pub(super) fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.0.write_file(1, name, text).map(drop)
    }

    fn token(&self) -> anyhow::Result<String> {
        self.read(&format!("{}/keys/token", self.1))
    }

    fn admin_as(&self, token: &str, path: &str) -> Curl {
        let url = format!("https://{HOST}:{}/v1/{path}", self.1.local_admin_port());
        curl(url).args(["--insecure"]).token(token)
    }

    /// A request with the admin token, which must succeed.
    pub(super) fn admin(&self, path: &str) -> anyhow::Result<Curl> {
        Ok(self.admin_as(&self.token()?, path).args(["--fail"]))
    }

    /// Leaves a text that clients see, and that replaces the former one.
    fn mark(&self, text: &str) -> anyhow::Result<()> {
        match self.1 {
            ServiceKind::Tftp => self.put("mark", text),
            ServiceKind::Kv => native("kv/mark")?.put(text).text().map(drop),
            ServiceKind::Adc => self.run(&format!("adc topic {text}")).map(drop),
            ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
        }
    }

    /// Tries and confirms a change. For TFTP, it drops a source whose files another one takes over.
    fn try_config(&self) -> anyhow::Result<()> {
        let mut config: Value = serde_json::from_str(&self.run("config show")?)?;
        match self.1 {
            ServiceKind::Tftp => config["service"]["sources"][0]["name"] = json!("successor"),
            _ => config["service"]["connectionsMax"] = json!(500),
        }
        self.write("tried.json", &config.to_string())?;
        self.run(&format!(
            "config apply {DISK}/tried.json -m tried-message --yes --try 1h; config confirm"
        ))?;
        Ok(fs::remove_file(self.0.disk(1).join("tried.json"))?)
    }

    fn rotate(&self) -> anyhow::Result<()> {
        let former = self.token()?;
        self.write("secret", "the-second-secret-of-the-groups-in-e2e-stored")?;
        eventually("the group has rotated its secret", DEADLINE, || {
            ensure!(self.token()? != former);
            has(&self.admin("keys")?.text()?, r#""isRotating":false"#)
        })
    }

    pub(super) fn put(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.admin(&format!("files/{name}"))?.put(text).text().map(drop)
    }

    fn store_trash(&self) -> anyhow::Result<()> {
        for name in ["trashed", "undeleted", "purged"] {
            self.put(name, name)?;
            self.run(&format!("files rm {name}"))?;
        }
        self.run("files undelete undeleted; files purge purged")?;
        eventually("the source is imported", DEADLINE, || {
            serves("sourced", "sourced")
        })
    }

    fn store_devices(&self) -> anyhow::Result<()> {
        let profile = json!({"digest": "of-profile", "script": "#!ipxe\n", "files": {"disk.j2": {"text": "{{ name }}:{{ disk }}"}}});
        let device = json!({"digest": "of-device", "macs": ["52:54:00:00:00:06"], "profile": "owned", "variables": {"disk": "sda"}});
        for (path, body) in [("profiles/owned", profile), ("devices/web", device)] {
            eventually("the record is stored", DEADLINE, || {
                self.admin(&format!("boot/declared/{path}"))?
                    .put(&body.to_string())
                    .text()?;
                self.admin(&format!("boot/{path}"))?.text()
            })?;
        }
        self.run("devices set db --mac 52:54:00:00:00:07 disk=sdb; profiles assign owned db --once")?;
        // The group learns the serial number from this boot.
        let server = format!("{HOST}:80");
        let ticket = Ticket::select(&server, "525400000007__444237")?.context("no ticket")?;
        ensure!(ticket.confirm(&server)?);
        Ok(())
    }

    fn check_files(&self, mark: &str, is_restored: bool) -> anyhow::Result<()> {
        eventually("the group serves", DEADLINE, || serves("mark", mark))?;
        // No backup has the trash.
        if !is_restored {
            let trash = self.run("files history; files undelete trashed")?;
            ensure!(!trash.contains("purged"), "{trash}");
            serves("trashed", "trashed")?;
        }
        for name in ["undeleted", "sourced"] {
            serves(name, name)?;
        }
        serves("quorate-boot/for/525400000006__/profiles/owned/disk", "web:sda")?;
        let declared = self.admin("boot/devices?only=declared")?.text()?;
        has(&declared, "of-device")?;
        has(&self.run("devices show db")?, "sdb")?;
        // The used one-time boot is known by the learned serial number too.
        boots_its_disk("525400000007__")?;
        boots_its_disk("525400000008__444237")
    }

    fn store_session_and_lease(&self) -> anyhow::Result<()> {
        let opened = native("sessions")?.post("").json()?;
        // Without a range of their own, the IDs count from 1.
        ensure!(opened["session"].as_u64() > Some(1_000_000), "{opened}");
        self.write("session", &opened["session"].to_string())?;
        self.write_once("first")?;
        // This user may write no key.
        let user = json!({"name": "idle", "password": "of idle"});
        etcd(&log_in("root")?, "auth/user/add", &user)?;
        let lease = json!({"ID": 7003, "TTL": 315_360_000});
        etcd(&log_in("idle")?, "lease/grant", &lease).map(drop)
    }

    fn write_once(&self, value: &str) -> anyhow::Result<()> {
        let path = format!("kv/once?session={}&seq=1", self.read("session")?);
        native(&path)?.put(value).text().map(drop)
    }

    fn check_store(&self, mark: &str) -> anyhow::Result<()> {
        let alarms = eventually("the store serves", DEADLINE, || alarm("GET", "NONE"))?.to_string();
        let is_raised = alarms.contains("NOSPACE");
        ensure!(
            is_raised == (mark == "latest") && !alarms.contains("CORRUPT"),
            "{alarms}"
        );
        alarm("DEACTIVATE", "NOSPACE")?;
        has(&native("kv/mark?blocking=true")?.text()?, mark)?;
        self.write_once("retry")?;
        has(&native("kv/once?blocking=true")?.text()?, "first")?;
        let lease = etcd(&log_in("idle")?, "lease/timetolive", &json!({"ID": 7003}))?;
        has(&lease["grantedTTL"].to_string(), "315360000")
    }

    fn store_hub(&self) -> anyhow::Result<()> {
        let account =
            json!({"order": "putAccount", "nick": "rob", "class": "registered", "password": PASSWORD});
        self.admin("adc/orders")?.post(&account.to_string()).text()?;
        let _eve = AdcUser::log_in_at(HUB.parse()?, &AdcIdentity::new("eve"))?;
        self.run("adc ban eve spam; adc account rename rob robert; adc bot add Gone; adc bot rm Gone")?;
        let bot = self.run("adc bot add Sky --command weather=forecast")?;
        has(
            &self
                .admin_as(&bot, "adc/say")
                .post(r#"{"text": "sunny"}"#)
                .text()?,
            "sent",
        )
    }

    fn check_hub(&self, mark: &str) -> anyhow::Result<()> {
        let log_in = |who: &AdcIdentity| AdcUser::log_in_at(HUB.parse()?, who);
        let robert = AdcIdentity::new("robert").with_password(PASSWORD);
        let mut robert = eventually("the hub serves", DEADLINE, || log_in(&robert))?;
        robert.say("+help")?;
        robert.expect("the bot's command", |line| line.contains("forecast"))?;
        let seen = robert.seen.join("\n");
        for part in ["IGPA ", " NISky", "sunny", &format!(" DE{mark}")] {
            has(&seen, part)?;
        }
        ensure!(!seen.contains(" NIGone"), "{seen}");
        // The ban of the client is lifted with that of its nick.
        let mut eve = AdcIdentity::new("eve");
        eve.nick = "evelyn".to_owned();
        has(
            &format!("{:#}", log_in(&eve).err().context("no ban")?),
            "ISTA 231",
        )?;
        self.run("adc unban 1")?;
        log_in(&eve).map(drop)
    }
}

pub(super) fn has(text: &str, part: &str) -> anyhow::Result<()> {
    ensure!(text.contains(part), "expected `{part}`: {text}");
    Ok(())
}

pub(super) fn serves(name: &str, content: &str) -> anyhow::Result<()> {
    let served = curl(format!("tftp://{HOST}/{name}")).text()?;
    ensure!(served == content, "{name}: {served}");
    Ok(())
}

/// The token of an etcd user.
fn log_in(name: &str) -> anyhow::Result<String> {
    let user = json!({"name": name, "password": format!("of {name}")});
    let login = etcd("", "auth/authenticate", &user)?;
    Ok(login["token"].as_str().context("no token")?.to_owned())
}

/// A request to the store's own API as `root`, which must succeed.
fn native(path: &str) -> anyhow::Result<Curl> {
    Ok(curl(format!("http://{HOST}:2390/v1/{path}"))
        .token(&log_in("root")?)
        .args(["--fail"]))
}

fn alarm(action: &str, kind: &str) -> anyhow::Result<Value> {
    let alarm = json!({"action": action, "alarm": kind, "memberID": 1});
    etcd(&log_in("root")?, "maintenance/alarm", &alarm)
}
