//! A stalled disk is no worse than a dead machine.

use super::*;

#[test]
fn leader_with_a_stalled_disk_hands_over_and_downloads_outlast_a_stalled_quorum() -> anyhow::Result<()> {
    on_three(Setup::tftp(), |machines| {
        // An election among stalled disks would never end, so a busy machine must cause none.
        change(machines, json!({"timing": "edge"}))?;
        machines.start_all(ALL)?;
        machines.await_whole()?;
        machines.put(1, "menu", b"menu")?;
        // Only the download of a large file needs the log.
        machines.put(1, "kernel", &b"kernel".repeat(50_000))?;
        let download = || {
            eventually("a download", DEADLINE, || {
                for name in ["menu", "kernel"] {
                    let request = curl(format!("tftp://10.0.0.100/{name}")).args(["-m", "5"]);
                    ensure!(request.text()?.starts_with(name));
                }
                Ok(())
            })
        };
        let first = machines.await_whole()?;
        let stall = machines.stall_disk(first)?;
        let others = Vec::from_iter(ALL.into_iter().filter(|number| *number != first));
        let put = machines.command(others[0], &["files", "put", CONFIG_FILE, "during"])?;
        let _put = Process::start("the upload", put, machines.disk(first).join("upload"))?;
        machines.at(others[0]).await_cli("files ls", 0, "during")?;
        download()?;
        machines.leader(&others, 3)?;
        await_status(machines, 4, "its disk has stalled")?;
        drop(stall);
        await_status(machines, 0, "tftp is healthy")?;

        let leader = machines.await_whole()?;
        let followers = ALL.into_iter().filter(|number| *number != leader);
        let stalls = followers.map(|number| machines.stall_disk(number));
        let stalls = stalls.collect::<anyhow::Result<Vec<_>>>()?;
        download()?;
        await_status(machines, 3, "serves reads, but writes fail")?;
        drop(stalls);
        await_status(machines, 0, "tftp is healthy")
    })
}

#[test]
fn idle_group_is_down_when_its_last_follower_stalls_behind_a_slow_link() -> anyhow::Result<()> {
    on_three(Setup::tftp(), |machines| {
        machines.make_leader(1)?;
        await_status(machines, 0, "tftp is healthy")?;
        machines.kill(3);
        let stall = machines.stall_disk(2)?;
        // Two round trips outlast the longest promise that needs no write.
        let slow = e2e::wan::LinkQuality {
            loss: 0.0,
            delay: Duration::from_millis(150),
            seed: 0,
        };
        let _link = machines.add_wan_link(1, slow)?;
        let await_verdict = |is_down| {
            eventually("the leader's verdict", DEADLINE, || {
                let verdict = machines.status(1)?.detail.and_then(|detail| detail.verdict);
                let verdict = verdict.context("no verdict")?;
                let summary = verdict.summary();
                ensure!(
                    verdict.leader.is_some() && summary.contains("writes fail") == is_down,
                    "{summary}"
                );
                Ok(())
            })
        };
        await_verdict(true)?;
        drop(stall);
        await_verdict(false)
    })
}

#[test]
fn cache_with_a_stalled_disk_is_named_and_serves_nothing_under_outdated_rules() -> anyhow::Result<()> {
    on_three(with_http(), |machines| {
        machines.put(1, "key", b"key")?;
        start_cache(machines, with_http())?;
        machines.await_served(CACHE, "key", b"key")?;
        let stall = machines.stall_disk(CACHE)?;
        let refusing = json!({"names": [{"pattern": "^key", "refuse": true}]});
        apply(machines, with_http().options(refusing))?;
        await_status(
            machines,
            4,
            "the edge cache 10.0.0.4 needs help: its disk has stalled",
        )?;
        responds(curl("http://10.0.0.4/key"), 503)?;
        drop(stall);
        await_status(machines, 0, "tftp is healthy")?;
        responds(curl("http://10.0.0.4/key"), 403)
    })
}

#[test]
fn handover_between_stalled_disks_leaves_the_group_down() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        machines.make_leader(1)?;
        await_status(machines, 0, "kv is healthy")?;
        machines.kill(3);
        let _stalls = [machines.stall_disk(1)?, machines.stall_disk(2)?];
        let write = curl("http://10.0.0.1:2391/v1/kv/key").put("waits");
        write.args(["-m", "20"]).command().output()?;
        let transfer = machines.command(1, &["members", "transfer", "10.0.0.2"])?;
        let _transfer = Process::start("the transfer", transfer, machines.disk(1).join("transfer"))?;
        // The former leader's heartbeats come and go, so one sample would prove nothing.
        let mut served_at = now();
        eventually("machine 2 settles on the verdict down", DEADLINE, || {
            let verdict = machines.status(2)?.detail.and_then(|detail| detail.verdict);
            let verdict = verdict.context("no verdict")?;
            if verdict.health != operator_api::verdict::GroupHealth::Down {
                served_at = now();
            }
            ensure!(served_at.elapsed() > Duration::from_secs(5), "{verdict:?}");
            Ok(())
        })
    })
}

#[test]
fn former_leader_with_a_stalled_disk_ends_its_streams_and_refuses_reads() -> anyhow::Result<()> {
    on_three(Setup::kv(), |machines| {
        machines.make_leader(1)?;
        let url = |number: usize, route: &str| format!("http://10.0.0.{number}:2391/v1/{route}");
        let watch = e2e::curl(url(1, "watch/")).args(["-iN"]).command();
        let mut watch = Process::start("the watch", watch, machines.disk(1).join("watch"))?;
        watch.await_output("200 OK")?;
        let stall = machines.stall_disk(1)?;
        eventually("the others continue", DEADLINE, || {
            responds(curl(url(2, "kv/key")).put("new"), 200)
        })?;
        watch.wait(2 * DEADLINE)?;
        let read = || curl(url(1, "kv/key?consistent=false"));
        responds(read(), 503)?;
        ensure!(read().args(["--http2-prior-knowledge"]).response().is_err());
        drop(stall);
        eventually("the member serves again", DEADLINE, || responds(read(), 200))
    })
}
