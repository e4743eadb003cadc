//! `BootProfile` and `BootDevice`: an installation runs once, whatever happens to its resource.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::{Context, ensure};
use e2e::eventually;
use e2e::ipxe::Ticket;
use e2e::kubernetes::faults::PausedPod;
use e2e::kubernetes::{ClusterTest, DEADLINE, Namespace, TftpCluster, manifest};
use serde_json::{Value, json};

const SAMPLE: &str = include_str!("../../../crds/samples/bootdevice.yaml");

/// The sample's machine, as iPXE names it.
const MACHINE: &str = "52-54-00-12-34-56__";

/// The sample with a deadline that has not passed.
fn sample() -> String {
    SAMPLE.replace("installBefore: \"2026-", "installBefore: \"2126-")
}

/// Waits until the device is ready and has this stage. Returns its status.
pub(crate) fn await_stage(space: &Namespace<'_>, stage: &str) -> Value {
    space
        .await_condition("bootdevice", "web1", "Ready", DEADLINE)
        .unwrap();
    let has_stage = |device: &Value| {
        ensure!(device["status"]["stage"] == stage, "{}", device["status"]);
        Ok(device["status"].clone())
    };
    space
        .await_object("bootdevice", "web1", DEADLINE, has_stage)
        .unwrap()
}

/// Starts a group of one, and returns it with the address of its HTTP server.
fn racks<'a>(space: &'a Namespace<'a>) -> (TftpCluster<'a>, String) {
    let racks = manifest("TftpCluster", "racks", &json!({"replicas": 1, "http": {}}));
    let racks = TftpCluster::apply(space, "racks", &racks).unwrap();
    let ports = space.get("pod", "racks-0").unwrap()["spec"]["containers"][0]["ports"].clone();
    let http = ports
        .as_array()
        .unwrap()
        .iter()
        .find(|port| port["name"] == "http");
    let server = format!(
        "{}:{}",
        racks.address_of("racks-0").unwrap(),
        http.unwrap()["containerPort"]
    );
    (racks, server)
}

fn apply(space: &Namespace<'_>, manifests: &str) {
    space.apply(manifests).unwrap();
    space
        .await_condition("bootdevice", "web1", "Ready", DEADLINE)
        .unwrap();
}

fn install(server: &str) -> Ticket {
    let ticket = Ticket::select(server, MACHINE).unwrap();
    let ticket = ticket.context("no installation is pending").unwrap();
    assert!(ticket.confirm(server).unwrap());
    ticket
}

#[test]
fn device_installs_again_only_when_its_number_is_raised() -> anyhow::Result<()> {
    ClusterTest::shared("installs").run(|space, operator| {
        let (_racks, server) = racks(space);
        apply(space, &sample());
        let (_, answers) = install(&server).fetch(&server, "debian", "preseed.cfg")?;
        assert!(
            answers.contains("hostname string web1") && answers.contains("/dev/sda"),
            "{answers}"
        );
        await_stage(space, "started");
        let table = space.kubectl(&["get", "bootdevices"])?;
        assert!(
            table.contains("LAST BOOT") && table.contains("local, after debian (once)"),
            "{table}"
        );

        let _operator = operator.restart(space)?;
        space.kubectl(&["delete", "bootdevice,bootprofile", "--all"])?;
        eventually("the group has dropped the profile", DEADLINE, || {
            let profiles = space.exec("racks-0", &["quorate-agent", "profiles", "ls"])?;
            ensure!(
                !profiles.lines().any(|line| line.starts_with("debian")),
                "{profiles}"
            );
            Ok(())
        })?;
        apply(space, &sample());
        assert!(Ticket::select(&server, MACHINE)?.is_none());
        // The same machine under another name.
        space.kubectl(&["delete", "bootdevice", "web1"])?;
        space.apply(&sample().replace("web1", "renamed"))?;
        space.await_condition("bootdevice", "renamed", "Ready", DEADLINE)?;
        assert!(Ticket::select(&server, MACHINE)?.is_none());
        space.kubectl(&["delete", "bootdevice", "renamed"])?;

        apply(space, &sample().replace("installation: 1", "installation: 2"));
        install(&server);
        // A revert in Git.
        apply(space, &sample());
        assert!(Ticket::select(&server, MACHINE)?.is_none());

        space.kubectl(&["delete", "tftpcluster", "racks"])?;
        let ready = space.await_status("bootdevice", "web1", ("Ready", "Unknown"), DEADLINE)?;
        assert_eq!(
            ready["message"],
            "the operator cannot use the TftpCluster racks: it does not exist"
        );
        Ok(())
    })
}

#[test]
fn installation_is_disarmed_while_its_edit_is_held_back_or_its_profile_is_gone() -> anyhow::Result<()> {
    ClusterTest::shared("held-back").run(|space, _operator| {
        let (_racks, server) = racks(space);
        let await_disarmed = || {
            eventually("the installation is disarmed", DEADLINE, || {
                ensure!(Ticket::select(&server, MACHINE)?.is_none(), "it is armed");
                Ok(())
            })
            .unwrap();
        };
        apply(space, &sample());
        let mistyped = sample()
            .replace("34:56", "34:57")
            .replace("profile: debian", "profile: debain");
        space.apply(&mistyped)?;
        await_disarmed();

        apply(space, &sample());
        assert!(Ticket::select(&server, MACHINE)?.is_some());
        space.kubectl(&["delete", "bootprofile", "debian"])?;
        await_disarmed();
        space.await_status("bootdevice", "web1", ("Ready", "False"), DEADLINE)?;
        apply(space, &sample());
        install(&server);
        Ok(())
    })
}

#[test]
fn group_hibernates_without_installations_and_gets_them_again_after_the_wake() -> anyhow::Result<()> {
    hibernate_and_wake("asleep", &sample())
}

#[test]
fn group_hibernates_without_an_installation_for_every_boot() -> anyhow::Result<()> {
    let sample = sample();
    let (start, _) = sample
        .split_once("once: true")
        .context("the sample has changed")?;
    hibernate_and_wake(
        "asleep-always",
        &format!("{start}once: false\n  everyBoot: true\n"),
    )
}

/// The group has no leader when it is told to hibernate.
fn hibernate_and_wake(namespace: &'static str, manifests: &str) -> anyhow::Result<()> {
    ClusterTest::shared(namespace).run(|space, _operator| {
        let (racks, server) = racks(space);
        let (_, port) = server.rsplit_once(':').unwrap();
        let is_armed = || {
            let server = format!("{}:{port}", racks.address_of("racks-0")?);
            let (status, script) = e2e::ipxe::request(&server, &format!("select/{MACHINE}"), &[])?;
            ensure!(status == 200, "{script}");
            Ok(script.contains("debian"))
        };
        apply(space, manifests);
        assert!(is_armed()?);
        let frozen = PausedPod::pause(space, "racks-0")?;
        racks.change(&json!({"hibernate": true}))?;
        space.await_object("tftpcluster", "racks", DEADLINE, |racks| {
            let status = racks["status"].to_string();
            ensure!(status.contains("withdrawing"), "{status}");
            Ok(())
        })?;
        drop(frozen);
        space.await_condition("tftpcluster", "racks", "Hibernated", DEADLINE)?;
        space.await_none("pods", "app.kubernetes.io/name=quorate")?;

        // The group wakes without the operator, so that it stays as it is in its first moment.
        space.kubectl(&["annotate", "tftpcluster", "racks", "quorate.dev/pause=true"])?;
        space.await_condition("tftpcluster", "racks", "Paused", DEADLINE)?;
        space.kubectl(&["scale", "statefulset", "racks", "--replicas=1"])?;
        space.await_condition("pod", "racks-0", "Ready", DEADLINE)?;
        assert!(!eventually("the group serves", DEADLINE, is_armed)?);

        racks.change(&json!({"hibernate": false}))?;
        space.kubectl(&["annotate", "tftpcluster", "racks", "quorate.dev/pause-"])?;
        eventually("the installation is armed", DEADLINE, || {
            ensure!(is_armed()?, "it is not");
            Ok(())
        })
    })
}

#[test]
fn commands_work_in_a_pod_and_resources_leave_their_records_alone() -> anyhow::Result<()> {
    ClusterTest::shared("by-hand").run(|space, _operator| {
        let (racks, _) = racks(space);
        let kernel = std::fs::read(e2e::program::stock("vmlinuz", "linux-image-cloud-amd64")?)?;
        racks.put("linux", &kernel)?;
        let agent = |line: &str| {
            let words = Vec::from_iter(["quorate-agent"].into_iter().chain(line.split(' ')));
            space.exec("racks-0", &words).unwrap()
        };
        assert!(agent("status").contains("racks-0"));
        assert!(agent("files ls").contains("linux"));
        agent("config show");
        agent("boot http://racks/linux --profile debian --device 52:54:00:12:34:56");
        let before = (agent("profiles show debian"), agent("devices"));

        // With the refused profile, the device would only wait.
        let local = sample().replace("profile: debian\n  once: true", "profile: local");
        space.apply(&local)?;
        for (kind, name) in [("bootprofile", "debian"), ("bootdevice", "web1")] {
            let stalled = space.await_status(kind, name, ("Stalled", "True"), DEADLINE)?;
            assert_eq!(stalled["reason"], "Refused", "{stalled}");
        }
        space.kubectl(&["delete", "bootdevice,bootprofile", "--all"])?;
        let spec = json!({"cluster": {"name": "racks"}, "script": "#!ipxe\nexit\n"});
        space.apply(&manifest("BootProfile", "later", &spec))?;
        space.await_condition("bootprofile", "later", "Ready", DEADLINE)?;
        assert_eq!((agent("profiles show debian"), agent("devices")), before);
        Ok(())
    })
}

#[test]
fn device_is_ready_only_while_its_record_boots_what_the_resources_say() -> anyhow::Result<()> {
    ClusterTest::shared("drift").run(|space, operator| {
        let (_racks, _) = racks(space);
        let agent = |line: &str| space.exec("racks-0", &Vec::from_iter(["quorate-agent"].into_iter().chain(line.split(' '))));
        let files = json!([{"name": "answers.j2", "content": "{{ disk }}"}]);
        space.apply(&manifest("BootProfile", "live", &json!({"cluster": {"name": "racks"}, "script": "#!ipxe\n", "files": files})))?;
        let device = |variable: &str| {
            let spec = json!({"cluster": {"name": "racks"}, "macs": ["52:54:00:12:34:56"], "profile": "live", "once": false, "variables": {variable: "sda"}});
            manifest("BootDevice", "web1", &spec)
        };
        space.apply(&device("dsk"))?;
        assert_eq!(space.await_status("bootdevice", "web1", ("Stalled", "True"), DEADLINE)?["reason"], "CannotBoot");
        let doctor = space.plugin(&["doctor"])?.output()?.stdout;
        assert!(String::from_utf8(doctor)?.contains("BootDevice web1 is stalled"));
        apply(space, &device("disk"));

        for line in ["profiles assign local web1", "devices rm web1", "profiles rm live"] {
            let refused = format!("{:#}", agent(line).unwrap_err());
            ensure!(refused.contains("change or delete that resource"), "{refused}");
        }

        let stored = || agent("files ls --prefix quorate-boot/profiles/live/ --json");
        let answers = serde_json::from_str::<Vec<Value>>(&stored()?)?[0]["path"].take();
        let answers = answers.as_str().unwrap_or_default();
        agent(&format!("files rm {answers}"))?;
        eventually("the profile's file is stored again", DEADLINE, || {
            ensure!(stored()?.contains(answers));
            Ok(())
        })?;
        space.await_status("bootdevice", "web1", ("Ready", "True"), DEADLINE)?;

        // The next operator sees the deletion of the device, but only the absence of the profile.
        drop(operator);
        space.patch("bootprofile", "live", &json!({"metadata": {"finalizers": null}}))?;
        space.kubectl(&["delete", "bootprofile/live", "bootdevice/web1", "--wait=false"])?;
        space.get("bootdevice", "web1")?;
        let _operator = e2e::kubernetes::Operator::start(space)?;
        space.await_gone("bootdevice", "web1", DEADLINE)?;
        assert!(!agent("profiles ls --json")?.contains(r#""profile":"live""#));
        space.apply(&device("disk"))?;
        space.await_status("bootdevice", "web1", ("Ready", "False"), DEADLINE)?;
        agent("profiles show live")?;

        space.kubectl(&["delete", "tftpcluster/racks", "--cascade=foreground"])?;
        space.kubectl(&["delete", "bootdevice/web1", "--wait=false"])?;
        space.await_gone("bootdevice", "web1", DEADLINE)
    })
}
