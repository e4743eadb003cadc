//! A boot server and a hub are restored in place. Their old restores do not run again when the site is rebuilt from its manifests.

use anyhow::ensure;
use e2e::kubernetes::{AdcHub, ClientPod, ClusterTest, DEADLINE, Namespace, TftpCluster, manifest};
use serde_json::json;

use super::{create_secrets, in_bucket, start_s3};

const GROUPS: [(&str, &str); 2] = [("TftpCluster", "boot"), ("AdcHub", "chat")];

fn start<'a>(space: &'a Namespace<'a>) -> anyhow::Result<(TftpCluster<'a>, AdcHub<'a>)> {
    let spec = json!({
        "replicas": 1, "drainSeconds": 0, "storage": {"size": "256Mi"},
        "backup": {"archive": in_bucket(space, "backups")}, "restoreFrom": {"type": "Archive", "optional": true},
    });
    let [boot, chat] = GROUPS.map(|(kind, name)| manifest(kind, name, &spec));
    space.apply(&chat)?;
    Ok((
        TftpCluster::apply(space, "boot", &boot)?,
        AdcHub::apply(space, "chat", &chat)?,
    ))
}

/// Takes the backup `GROUP-label` of each group.
fn back_up(space: &Namespace<'_>, label: &str) -> anyhow::Result<()> {
    for (kind, name) in GROUPS {
        let spec = json!({"of": {"kind": kind, "name": name}});
        space.apply(&manifest("QuorateBackup", &format!("{name}-{label}"), &spec))?;
    }
    GROUPS.iter().try_for_each(|(_, name)| {
        space.await_object("quoratebackup", &format!("{name}-{label}"), DEADLINE, |backup| {
            ensure!(backup["status"]["state"] == "Done", "{}", backup["status"]);
            Ok(())
        })
    })
}

/// Applies a restore of each group's first backup, and expects it to end in this `phase`, with these `words`.
fn restore(space: &Namespace<'_>, phase: &str, words: &str) -> anyhow::Result<()> {
    for (kind, name) in GROUPS {
        let spec = json!({"of": {"kind": kind, "name": name}, "backup": format!("{name}-first")});
        space.apply(&manifest("QuorateRestore", name, &spec))?;
    }
    for (_, name) in GROUPS {
        let status = space.await_object("quoraterestore", name, DEADLINE, |restore| {
            let status = &restore["status"];
            ensure!(!status["completedAt"].is_null(), "{status}");
            Ok(status.clone())
        })?;
        ensure!(
            status["phase"] == phase && status["message"].to_string().contains(words),
            "{status}"
        );
    }
    Ok(())
}

#[test]
fn restores_take_a_boot_server_and_a_hub_back_and_are_not_repeated_in_a_rebuilt_site() -> anyhow::Result<()> {
    ClusterTest::shared("once").run(|space, _operator| {
        start_s3(space)?;
        create_secrets(space);
        let client = ClientPod::start(space, "client", None)?;
        let (boot, chat) = start(space)?;
        boot.put("kernel", b"first")?;
        chat.moderate(&["ban", "bob", "spam"], None)?;
        back_up(space, "first")?;
        boot.put("kernel", b"mistake")?;
        restore(space, "Done", "the group is restored")?;
        client.fetch("tftp://boot/kernel", b"first", DEADLINE)?;
        ensure!(chat.moderate(&["bans"], None)?.contains("bob"));

        boot.put("kernel", b"later")?;
        back_up(space, "later")?;
        let all = "tftpclusters,adchubs,quoraterestores,quoratebackups,persistentvolumeclaims";
        space.kubectl(&["delete", all, "--all", "--cascade=foreground"])?;
        space.kubectl(&["delete", "secrets", "--selector=app.kubernetes.io/instance"])?;
        start(space)?;
        restore(space, "Failed", "has run before")?;
        client.fetch("tftp://boot/kernel", b"later", DEADLINE)
    })
}
