//! A stalled disk is no worse than a dead machine.

use super::*;

#[test]
fn leader_with_a_stalled_disk_hands_over_and_downloads_outlast_a_stalled_quorum() {
    let name = "stalls::leader_with_a_stalled_disk_hands_over_and_downloads_outlast_a_stalled_quorum";
    on_three(name, &json!({"kind": "tftp"}), |machines| {
        // An election among stalled disks would never end, so a busy machine must cause none.
        command(machines, "config apply @", json!({"timing": "edge"}))?;
        ALL.into_iter()
            .try_for_each(|number| machines.start_configured(number))?;
        machines.leader(&ALL, 3)?;
        machines.put(1, "menu", b"menu")?;
        // Only the download of a large file needs the log.
        machines.put(1, "kernel", &b"kernel".repeat(50_000))?;
        let download = || {
            eventually("a download", DEADLINE, || {
                ensure!(curl(&["-m", "5", "tftp://10.0.0.100/menu"])?.starts_with("menu"));
                ensure!(curl(&["-m", "5", "tftp://10.0.0.100/kernel"])?.starts_with("kernel"));
                Ok(())
            })
        };
        let first = machines.leader(&ALL, 3)?;
        let (stall, others) = (
            machines.stall_disk(first)?,
            Vec::from_iter(ALL.into_iter().filter(|number| *number != first)),
        );
        let put = machines.command(others[0], &["files", "put", CONFIG_FILE, "during"])?;
        let _put = e2e::process::Process::start("the upload", put, machines.disk(first).join("upload"))?;
        eventually("the upload reaches the next leader", DEADLINE, || {
            ensure!(machines.run(others[0], &["files", "ls"])?.contains("during"));
            Ok(())
        })?;
        download()?;
        machines.leader(&others, 3)?;
        await_status(machines, 4, "its disk has stalled")?;
        drop(stall);
        await_status(machines, 0, "tftp is healthy")?;

        let leader = machines.leader(&ALL, 3)?;
        let stalls = ALL
            .into_iter()
            .filter(|number| *number != leader)
            .map(|number| machines.stall_disk(number));
        let stalls = stalls.collect::<anyhow::Result<Vec<_>>>()?;
        download()?;
        await_status(machines, 3, "serves reads, but writes fail")?;
        drop(stalls);
        await_status(machines, 0, "tftp is healthy")
    });
}

#[test]
fn handover_between_stalled_disks_leaves_the_group_down() {
    let name = "stalls::handover_between_stalled_disks_leaves_the_group_down";
    on_three(name, &json!({"kind": "kv"}), |machines| {
        lead(machines, 1)?;
        await_status(machines, 0, "kv is healthy")?;
        machines.kill(3);
        let _stalls = [machines.stall_disk(1)?, machines.stall_disk(2)?];
        curl(&["-X", "PUT", "-d", "waits", "http://10.0.0.1:2391/v1/kv/key"])?;
        let transfer = machines.command(1, &["members", "transfer", "10.0.0.2"])?;
        let _transfer =
            e2e::process::Process::start("the transfer", transfer, machines.disk(1).join("transfer"))?;
        // The former leader's heartbeats come and go, so one sample would prove nothing.
        let mut served_at = now();
        eventually(
            "the verdict of the second member settles on down",
            DEADLINE,
            || {
                let verdict = machines
                    .status(2)?
                    .detail
                    .and_then(|detail| detail.verdict)
                    .context("no verdict")?;
                if verdict.health != operator_api::verdict::GroupHealth::Down {
                    served_at = now();
                }
                ensure!(served_at.elapsed() > Duration::from_secs(5), "{verdict:?}");
                Ok(())
            },
        )
    });
}
