//! A quorum with intact disks serves with default options, however slow it is and whatever the other member does.

use std::time::Duration;

use anyhow::ensure;
use e2e::clock::DEADLINE;
use e2e::machines::{Machines, address};
use e2e::namespace::ip;
use e2e::slow::slow_links;
use e2e::{Setup, Site as _, eventually};
use operator_api::verdict::GroupHealth;

fn await_finding(machines: &Machines, reason: &str, member: usize) -> anyhow::Result<()> {
    eventually(reason, DEADLINE, || {
        let findings = machines.verdict().findings;
        let mut of_kind = findings.iter().filter(|finding| finding.reason == reason);
        ensure!(
            of_kind.any(|finding| finding.problem.contains(&address(member))),
            "{findings:?}"
        );
        Ok(())
    })
}

/// Makes the other members drop the matching packets that `member` sends to their peer ports.
fn block_calls(machines: &Machines, member: usize, matching: &str) -> anyhow::Result<()> {
    let port = machines.service().local_peer_port();
    let rule = format!("ip saddr {} tcp dport {port} {matching}", address(member));
    (1..=3)
        .filter(|other| *other != member)
        .try_for_each(|other| machines.block(other, &rule))
}

#[test]
fn members_with_slow_disks_are_named_and_replace_a_dead_leader() -> anyhow::Result<()> {
    Setup::kv().on_idle_machines(|machines| {
        (1..=3).try_for_each(|number| machines.start_with_slow_disk(number, Duration::from_millis(250)))?;
        machines.await_whole()?;
        (0..4).try_for_each(|_| machines.write("before", "1"))?;
        await_finding(machines, "SlowDisk", 2)?;
        machines.kill(machines.await_leader()?);
        machines.write("after", "2")?;
        machines.await_value("before", "1")
    })
}

#[test]
fn boot_server_on_slow_links_serves_at_its_virtual_ip_before_and_after_a_failover() -> anyhow::Result<()> {
    Setup::tftp().client_network().on_machines(|machines| {
        machines.write("file", "content")?;
        let _links = slow_links(machines, Duration::from_millis(300))?;
        eventually("the verdict names the links", DEADLINE, || {
            let findings = machines.verdict().findings;
            ensure!(
                findings.iter().any(|finding| finding.reason == "SlowLink"),
                "{findings:?}"
            );
            Ok(())
        })?;
        machines.await_value("file", "content")?;
        machines.kill(machines.await_leader()?);
        machines.await_leader()?;
        machines.await_value("file", "content")
    })
}

#[test]
fn late_responses_of_client_and_admin_ports_are_not_blamed_on_a_firewall() -> anyhow::Result<()> {
    Setup::tftp().virtual_ip().on_machines(|machines| {
        machines.write("file", "content")?;
        let _links = slow_links(machines, Duration::from_secs(1))?;
        (0..10).try_for_each(|_| machines.await_value("file", "content"))?;
        let (_, said) = machines.cli_outcome("status")?;
        ensure!(
            said.contains("a round trip") && !said.contains("firewall"),
            "{said}"
        );
        let follower = machines.await_leader()? % 3 + 1;
        let (_, said) = machines.at(follower).cli_outcome("members ls")?;
        ensure!(said.contains("voter") && !said.contains("stale"), "{said}");
        Ok(())
    })
}

#[test]
fn leader_whose_large_packets_are_lost_hands_over_and_is_named() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let leader = machines.await_leader()?;
        block_calls(machines, leader, "meta length gt 1400")?;
        machines.write("large", &"x".repeat(4000))?;
        machines.await_alarm(leader, Some("MTU"))
    })
}

#[test]
fn follower_whose_full_sized_packets_are_lost_is_named_and_not_counted_on() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let follower = machines.await_whole()? % 3 + 1;
        let rule = format!("ip saddr {} meta length ge 1500", address(follower));
        (1..=3)
            .filter(|other| *other != follower)
            .try_for_each(|other| machines.block(other, &rule))?;
        await_finding(machines, "MemberUnreachable", follower)?;
        let verdict = machines.verdict();
        ensure!(verdict.failures_tolerated == 0, "{verdict:?}");
        // It avoids leading, but still votes and stores entries, because its responses are short.
        machines.await_alarm(follower, Some("MTU"))?;
        machines.kill(machines.await_leader()?);
        machines.write("large", &"x".repeat(4000))
    })
}

#[test]
fn follower_that_receives_no_jumbo_frame_avoids_leading() -> anyhow::Result<()> {
    Setup::kv().on_idle_machines(|machines| {
        for number in 1..=3 {
            ip(&format!("link set port{number} mtu 9000"))?;
            ip(&format!("-n m{number} link set eth0 mtu 9000"))?;
        }
        machines.start_all(1..=3)?;
        let follower = machines.await_whole()? % 3 + 1;
        machines.block(follower, "meta length ge 9000")?;
        machines.await_alarm(follower, Some("MTU"))?;
        machines.unblock(follower)?;
        machines.await_alarm(follower, None)
    })
}

#[test]
fn idle_leader_that_receives_no_full_sized_packet_hands_over() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        // The first reports still call the leader unreachable. Frozen by the fault, they would end its term by another rule.
        eventually("all members reach each other", DEADLINE, || {
            let verdict = machines.verdict();
            ensure!(verdict.health == GroupHealth::Healthy, "{verdict:?}");
            Ok(())
        })?;
        let leader = machines.await_whole()?;
        machines.block(leader, "meta length ge 1500")?;
        eventually("the leader gives up", DEADLINE, || {
            ensure!(machines.logs().contains("full-sized packets did not reach it"));
            Ok(())
        })?;
        machines.write("large", &"x".repeat(4000))
    })
}

#[test]
fn leader_on_a_thin_link_commits_a_large_value_in_its_own_term() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        let leader = machines.await_leader()?;
        let before = machines.status(leader)?.term;
        // Both followers' copies take 16 s together.
        machines.limit_rate(leader, "800kbit")?;
        let (client, value) = (machines.client_of(leader)?, "x".repeat(800_000));
        // The request times out, but its entry stays in the log, before that of the next write.
        client.write("large", &value).ok();
        machines.write("after", "1")?;
        ensure!(machines.status(leader)?.term == before && !machines.logs().contains("gave up leadership"));
        Ok(())
    })
}

#[test]
fn file_on_a_thin_link_is_stored_although_it_takes_longer_than_any_timeout() -> anyhow::Result<()> {
    Setup::tftp().on_machines(|machines| {
        let leader = machines.await_whole()?;
        // Both followers' copies take 34 s together.
        machines.limit_rate(leader, "2mbit")?;
        machines.put(leader, "initrd", &e2e::data::random_bytes(1, 4 << 20))
    })
}

#[test]
fn only_possible_leader_serves_behind_a_blocked_peer_port_and_is_not_called_down() -> anyhow::Result<()> {
    Setup::kv().witness().virtual_ip().on_machines(|machines| {
        let leader = machines.await_leader()?;
        machines.kill(3 - leader);
        machines.block(
            leader,
            &format!("tcp dport {}", machines.service().local_peer_port()),
        )?;
        machines.await_alarm(leader, Some("peer port"))?;
        machines.write("key", "value")?;
        let verdict = machines.verdict();
        ensure!(verdict.health == GroupHealth::Degraded, "{verdict:?}");
        Ok(())
    })
}

#[test]
fn former_leader_copies_its_own_lost_entry_from_a_voter_that_cannot_win() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        machines.write("first", "1")?;
        let leader = machines.await_leader()?;
        let (holder, lagging) = (leader % 3 + 1, (leader + 1) % 3 + 1);
        machines.kill(lagging);
        let (log, image) = (machines.data(leader).join("log"), machines.scratch().join("log"));
        e2e::namespace::run("cp", &["-a", &log.to_string_lossy(), &image.to_string_lossy()])?;
        machines.write("last", "2")?;
        machines.kill_all(1..=3);
        e2e::namespace::run("cp", &["-aT", &image.to_string_lossy(), &log.to_string_lossy()])?;
        block_calls(machines, holder, "")?;
        machines.block(holder, &format!("ip saddr {}", address(lagging)))?;
        machines.start_configured(holder)?;
        eventually("it runs", DEADLINE, || machines.status(holder))?;
        machines.start_all([leader, lagging])?;
        machines.await_value("last", "2")
    })
}

#[test]
fn restarted_members_copy_the_newest_log_from_a_voter_that_cannot_win() -> anyhow::Result<()> {
    Setup::kv().on_machines(|machines| {
        machines.write("first", "1")?;
        let (leader, value) = (machines.await_leader()?, "x".repeat(4000));
        block_calls(machines, leader, "meta length gt 1400")?;
        let client = machines.client_of(leader)?.within(Duration::from_secs(2));
        ensure!(
            client.write("last", &value).is_err(),
            "a follower has stored the entry"
        );
        machines.kill_all(1..=3);
        block_calls(machines, leader, "")?;
        machines.start_configured(leader)?;
        eventually("it runs", DEADLINE, || machines.status(leader))?;
        machines.start_all((1..=3).filter(|other| *other != leader))?;
        machines.await_value("last", &value)
    })
}
