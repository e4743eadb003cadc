//! A stock TFTP client downloads a file while the leader dies, and ends with the identical file.

use e2e::clock::DEADLINE;
use e2e::data::MIB;
use e2e::group::{detail, pid};
use e2e::process::signal;
use e2e::scenario::{disturbed_download, disturbed_download_without_proxy, serve};
use e2e::serving::ServingWatch;
use e2e::{Client, Group, Setup, eventually};
use rustix::process::Signal;

/// A typical phone or switch image.
const IMAGE_BYTES: usize = 11 * MIB;

#[test]
fn leader_killed_half_way_leaves_every_client_an_identical_file() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 1, IMAGE_BYTES)?;
    for client in Client::USUAL {
        let leader = group.all_ready()?;
        let mut kill = || group.kill(&leader);
        let done = disturbed_download(&group, client, "image.bin", &content, &mut [(0.5, &mut kill)])?;
        assert!(done.seen.errors.is_empty(), "{}: {}", client.name(), done.seen);
        eprintln!(
            "{}: {:?} without data",
            client.name(),
            done.seen.longest_silence_since(done.since)
        );
    }
    Ok(())
}

#[test]
fn leader_killed_half_way_without_anything_between_client_and_server() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 2, IMAGE_BYTES)?;
    for client in [Client::TftpHpa, Client::Busybox { block_size: 512 }] {
        let leader = group.all_ready()?;
        let kill = || group.kill(&leader);
        disturbed_download_without_proxy(&group, client, "image.bin", &content, kill)?;
    }
    Ok(())
}

#[test]
fn leader_killed_while_the_request_travels() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 3, 8 * MIB)?;
    for client in Client::USUAL {
        let leader = group.all_ready()?;
        let mut kill = || group.kill(&leader);
        disturbed_download(&group, client, "image.bin", &content, &mut [(0.0, &mut kill)])?;
    }
    Ok(())
}

#[test]
fn leader_killed_in_a_file_whose_block_numbers_roll_over() -> anyhow::Result<()> {
    let group = Group::start()?;
    // 614 400 blocks of 512 bytes: the 16-bit number rolls over nine times, the leader dies after the fourth.
    let content = serve(&group, "large.img", 4, 300 * MIB)?;
    let kill = || group.kill_leader().map(drop);
    disturbed_download_without_proxy(&group, Client::TftpHpa, "large.img", &content, kill)
}

#[test]
fn leader_killed_around_the_roll_over() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 5, 40 * MIB)?;
    let blocks = f64::from(40 * 2048);
    for block in [65_535.0, 65_536.0, 65_537.0] {
        let leader = group.all_ready()?;
        let mut kill = || group.kill(&leader);
        let part = (block + 0.5) / blocks;
        disturbed_download(
            &group,
            Client::Atftp,
            "image.bin",
            &content,
            &mut [(part, &mut kill)],
        )?;
    }
    Ok(())
}

#[test]
fn two_leaders_killed_one_after_another_in_a_group_of_five() -> anyhow::Result<()> {
    let group = Setup::tftp().members(5).local()?;
    // The file is long, so that the second failover happens before its end.
    let content = serve(&group, "image.bin", 6, 2 * IMAGE_BYTES)?;
    for client in Client::USUAL {
        let leader = group.all_ready()?;
        let mut first = || group.kill(&leader);
        let mut second = || group.kill_leader().map(drop);
        let both = &mut [(0.33, &mut first as _), (0.66, &mut second as _)];
        disturbed_download(&group, client, "image.bin", &content, both)?;
    }
    Ok(())
}

#[test]
fn paused_leader_is_replaced_and_says_nothing_when_it_wakes() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 7, IMAGE_BYTES)?;
    let watch = ServingWatch::start((0..3).map(|index| group.admin_port(index)))?;
    // Rarely, SIGSTOP arrives between the lease check and the system call that sends, and no server can prevent that late
    // packet. A server without the check sends one after about 40 % of the pauses. Ten more pauses tell the two apart.
    let (mut late, usual) = (Vec::new(), Client::USUAL.len());
    for (pauses, client) in Client::USUAL.into_iter().cycle().take(usual + 10).enumerate() {
        if pauses >= usual && late.len() != 1 {
            break;
        }
        let paused = group.all_ready()?;
        let pid = pid(&paused)?;
        let mut pause = || signal(pid, Signal::STOP);
        let mut resume = || signal(pid, Signal::CONT);
        let both = &mut [(0.5, &mut pause as _), (0.75, &mut resume as _)];
        let done = disturbed_download(&group, client, "image.bin", &content, both)?;
        assert!(done.seen.errors.is_empty(), "{}: {}", client.name(), done.seen);
        // The old leader was paused a quarter of the file ago, so anything that it sent now would be blocks from back
        // then.
        let quarter = content.len() as u64 / client.block_size() as u64 / 4;
        if done.seen.farthest_repeat >= quarter / 2 {
            late.push(format!("{}: {}", client.name(), done.seen));
        }
        let leader = group.all_ready()?;
        assert_ne!(
            leader.node_id, paused.node_id,
            "a member that slept through an election leads again at once"
        );
        eventually("the woken member does not claim to serve", DEADLINE, || {
            let woken = group.status_of(&paused.name)?;
            anyhow::ensure!(woken.node_id == paused.node_id && !detail(&woken)?.serving);
            Ok(())
        })?;
    }
    assert!(late.len() <= 1, "{late:?}");
    let claims = watch.finish();
    assert!(claims.terms() >= Client::USUAL.len(), "{claims:?}");
    assert!(
        claims.contradictions().is_empty(),
        "{:?}",
        claims.contradictions()
    );
    Ok(())
}
