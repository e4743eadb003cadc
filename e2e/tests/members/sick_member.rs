//! One sick machine slows no other, and an idle group writes nothing.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::os::unix::net::UnixDatagram;

use anyhow::{Context as _, ensure};
use e2e::clock::DEADLINE;
use e2e::machines::{Machines, address};
use e2e::process::{self, Process};
use e2e::{Setup, Site as _, curl, eventually};
use rustix::process::Signal;
use serde_json::{Value, json};

fn url(member: usize, path: &str) -> String {
    format!("http://{}:2391{path}", address(member))
}

/// Calls etcd's API through its JSON gateway.
fn call(member: usize, method: &str, request: &Value) -> anyhow::Result<Value> {
    curl(url(member, &format!("/v3/{method}")))
        .post(&request.to_string())
        .json()
}

fn grant_lease(member: usize) -> anyhow::Result<Value> {
    Ok(call(member, "lease/grant", &json!({"TTL": 300}))?["ID"].take())
}

/// Makes a member drop all packets of the others. Clients still reach it.
fn cut_off(machines: &Machines, member: usize) -> anyhow::Result<()> {
    let others = [1, 2].map(|step| address((member + step - 1) % 3 + 1));
    machines.block(member, &format!("ip saddr {{ {} }}", others.join(", ")))
}

#[test]
fn member_that_is_cut_off_sends_clients_to_the_others() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let (follower, key) = (leader % 3 + 1, json!({"key": "YQ=="}));
        call(leader, "kv/put", &key)?;
        let watch = curl(url(follower, "/v3/watch")).post(&json!({"create_request": key}).to_string());
        let watch = Process::start(
            "the watch",
            watch.args(["-N"]).command(),
            machines.scratch().join("watch"),
        )?;
        watch.await_output("created")?;
        cut_off(machines, follower)?;
        watch.await_output("etcdserver: server stopped")?;
        // The client gives up long before the timeout that it asks for.
        let read = curl(url(follower, "/v1/kv/a?timeoutMs=60000"))
            .args(["-m", "20"])
            .response()?;
        ensure!(read.0 == 504, "{read:?}");
        curl(url(follower, "/v1/kv/a?consistent=false")).text()?;
        let subscriber = curl(url(follower, "/v1/bus/job/subscribe"))
            .args(["-iN"])
            .command();
        let subscriber = Process::start("the subscriber", subscriber, machines.scratch().join("bus"))?;
        subscriber.await_output("200 OK")?;
        // The subscriber does not reply.
        curl(url(follower, "/v1/bus/job/send?timeoutMs=3000"))
            .post("work")
            .response()?;
        subscriber.await_output("work")?;
        for request in [["get", "a"].as_slice(), &["set", "b", "1"]] {
            let mut ours = std::process::Command::new(e2e::program::agent()?);
            ours.args([
                "kv",
                "--timeout-ms",
                "20000",
                "--endpoint",
                &url(follower, ""),
                "--endpoint",
                &url(leader, ""),
            ])
            .args(request);
            process::run(ours, None)?;
        }
        let endpoints = [1, 2, 3].map(|member| url(member, "")).join(",");
        for _ in 0..12 {
            let mut put = e2e::etcd::client(&[], "etcdctl", &["put", "a", "1"])?;
            put.env("ETCDCTL_ENDPOINTS", &endpoints);
            process::run(put, None)?;
        }
        Ok(())
    })
}

#[test]
fn member_that_is_cut_off_ends_native_watches_unless_they_block() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let follower = leader % 3 + 1;
        curl(url(leader, "/v1/kv/a")).put("1").text()?;
        let native = |name: &str, mut command: std::process::Command, arguments: &[&str]| {
            command.args(arguments);
            Process::start(name, command, machines.scratch().join(name))
        };
        let stream = |query: &str| curl(url(follower, &format!("/v1/watch/?from=1{query}"))).command();
        let mut leaves = native("leaves", stream(""), &["-N"])?;
        let stays = native("stays", stream("&blocking=true"), &["-N"])?;
        let both = [follower, leader].map(|member| format!("--endpoint={}", url(member, "")));
        let ours = std::process::Command::new(e2e::program::agent()?);
        let resumes = native(
            "resumes",
            ours,
            &["kv", &both[0], &both[1], "watch", "--from=1", ""],
        )?;
        for watch in [&leaves, &stays] {
            watch.await_output("event: put")?;
        }
        resumes.await_output("a")?;
        cut_off(machines, follower)?;
        leaves.wait(DEADLINE)?;
        curl(url(leader, "/v1/kv/later")).put("1").text()?;
        resumes.await_output("later")?;
        machines.unblock(follower)?;
        stays.await_output("later").map(drop)
    })
}

#[test]
fn member_that_catches_up_grants_no_lock_that_has_moved_on() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let follower = leader % 3 + 1;
        let lock = |lease| json!({"name": "am9i", "lease": lease});
        let first = call(leader, "lock/lock", &lock(grant_lease(leader)?))?;
        let lease = grant_lease(leader)?;
        let waiter = curl(url(follower, "/v3/lock/lock")).post(&lock(lease.clone()).to_string());
        let mut waiter = Process::start("the waiter", waiter.command(), machines.scratch().join("waiter"))?;
        eventually("the follower has both keys", DEADLINE, || {
            let queue = curl(url(follower, "/v1/kv?prefix=job/&consistent=false")).json()?;
            ensure!(queue["items"].as_array().map(Vec::len) == Some(2), "{queue}");
            Ok(())
        })?;
        cut_off(machines, follower)?;
        call(leader, "lock/unlock", &json!({"key": first["key"]}))?;
        // The follower applies the release long before the revocation that comes after these.
        (0..7).try_for_each(|number| {
            machines
                .client_of(leader)?
                .write(&format!("other{number}"), &"x".repeat(600_000))
        })?;
        call(leader, "lease/revoke", &json!({"ID": lease}))?;
        call(leader, "lock/lock", &lock(grant_lease(leader)?))?;
        machines.limit_rate(leader, "20mbit")?;
        machines.unblock(follower)?;
        waiter.wait(DEADLINE)?;
        ensure!(!waiter.output().contains("\"key\""), "{}", waiter.output());
        Ok(())
    })
}

#[test]
fn lease_keeps_its_remaining_time_through_a_planned_transfer() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let lease = json!({"ID": grant_lease(leader)?});
        let left = || -> anyhow::Result<u32> {
            Ok(call(leader, "lease/timetolive", &lease)?["TTL"]
                .as_str()
                .context("no TTL")?
                .parse()?)
        };
        eventually("the lease ages", DEADLINE, || {
            ensure!(left()? <= 295);
            Ok(())
        })?;
        machines.make_leader(leader % 3 + 1)?;
        let samples = (0..5).map(|_| left()).collect::<anyhow::Result<Vec<_>>>()?;
        ensure!(samples[4] <= 295, "{samples:?}");
        Ok(())
    })
}

#[test]
fn idle_group_commits_only_the_probes_that_are_asked_for() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let committed = || machines.metric(leader, "quorate_commit_index");
        let before = committed()?;
        machines.cli("status --probe")?;
        ensure!(committed()? > before);
        let wrong = machines.write_file(1, "wrong-token", "w".repeat(40))?;
        let line = format!(
            "status --probe --admin {} --token-file {wrong}",
            machines.admin_address(leader)?
        );
        machines.cli_says(&line, 1, "")?;
        let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
        let _stalls = [
            machines.stall_disk(followers[0])?,
            machines.stall_disk(followers[1])?,
        ];
        machines
            .cli_says("status --probe", 3, "has not stored a write")
            .map(drop)
    })
}

#[test]
fn health_probes_of_a_hub_cause_no_commit() -> anyhow::Result<()> {
    Setup::adc().members(1).on_machines(|machines| {
        let probe = || {
            let mut stream = TcpStream::connect(machines.member_address(1)?)?;
            stream.write_all(b"HSUP ADBASE ADTIGR ADPROB\n")?;
            let greeting = BufReader::new(stream).lines().next().context("no greeting")??;
            ensure!(greeting.starts_with("ISUP "), "{greeting}");
            Ok(())
        };
        eventually("the hub greets", DEADLINE, probe)?;
        machines.write("name", "value")?;
        // A new group commits a few entries of its own. Each round has as many probes as would use up a block of session IDs.
        eventually("a round of probes causes no commit", DEADLINE, || {
            let before = machines.metric(1, "quorate_commit_index")?;
            (0..1024).try_for_each(|_| eventually("the hub greets", DEADLINE, probe))?;
            ensure!(machines.metric(1, "quorate_commit_index")? == before);
            Ok(())
        })
    })
}

#[test]
fn starting_member_reports_its_progress_and_then_feeds_the_watchdog() -> anyhow::Result<()> {
    Setup::kv().on_idle_machines(|machines| {
        std::fs::create_dir_all(machines.data(1))?;
        let disk = e2e::disk::Disk::small(&machines.data(1))?;
        disk.fill()?;
        let (socket, mut message) = (machines.scratch().join("notify"), [0; 256]);
        let systemd = UnixDatagram::bind(&socket)?;
        systemd.set_read_timeout(Some(DEADLINE))?;
        let mut run = machines.command(1, &e2e::machines::RUN)?;
        run.env("NOTIFY_SOCKET", socket).env("WATCHDOG_USEC", "1000000");
        let _member = Process::start("the member", run, machines.scratch().join("output"))?;
        let length = systemd.recv(&mut message)?;
        let said = String::from_utf8_lossy(&message[..length]).into_owned();
        ensure!(
            said.contains("waiting for disk space") && said.contains("EXTEND_TIMEOUT_USEC"),
            "{said}"
        );
        let probe = |path: &str| curl(format!("http://{}{path}", machines.admin_address(1)?)).response();
        let (live, ready) = (probe("/healthz")?, probe("/readyz")?);
        ensure!(
            live.0 == 200 && ready.0 == 503 && ready.1.contains("waiting for disk space"),
            "{ready:?}"
        );
        disk.free()?;
        eventually("the member runs", DEADLINE, || machines.status(1))?;
        while !message.starts_with(b"WATCHDOG=1") {
            systemd.recv(&mut message)?;
        }
        Ok(())
    })
}

#[test]
fn preferred_member_that_lost_its_term_by_a_pause_comes_last_for_a_while() -> anyhow::Result<()> {
    Setup::kv().on_idle_machines(|machines| {
        machines.start_with(1, &["--priority", "200"])?;
        machines.start_all(2..=3)?;
        machines.await_whole()?;
        machines.make_leader(1)?;
        machines.agent(1)?.signal(Signal::STOP)?;
        eventually("another member leads", DEADLINE, || machines.leader(&[2, 3], 3))?;
        machines.agent(1)?.signal(Signal::CONT)?;
        machines.await_whole()?;
        // A transfer without a target goes to the best other voter.
        eventually("leadership passes the preferred member by", DEADLINE, || {
            machines.make_leader(2)?;
            machines.cli("members transfer")?;
            ensure!(machines.await_leader()? == 3);
            Ok(())
        })
    })
}

#[test]
fn leader_that_keeps_pausing_is_replaced() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let leader = machines.await_whole()?;
        let agent = machines.agent(leader)?;
        // Each pause is a little longer than the last, so a promise that followed them would outlast all.
        for pause in (0..16).map(|step| std::time::Duration::from_millis(100).mul_f64(1.2_f64.powi(step))) {
            e2e::slow::pause(agent, pause)?;
            machines.write("key", "value")?;
            if machines.await_leader()? != leader {
                return Ok(());
            }
        }
        anyhow::bail!("it still leads")
    })
}
