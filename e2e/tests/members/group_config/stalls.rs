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
        let download = || {
            eventually("a download", DEADLINE, || {
                ensure!(curl(&["-m", "5", "tftp://10.0.0.100/menu"])?.starts_with("menu"));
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
