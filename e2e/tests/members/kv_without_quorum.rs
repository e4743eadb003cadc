//! The last surviving member serves local reads, queues offline writes, and returns `timeout` for requests that need a
//! quorum. Its queued writes survive a restart and are committed when the others return.

use std::time::Duration;

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::group::pid;
use e2e::kv::{Kv, Request};
use e2e::process::{all_running_on, signal};
use e2e::{Group, Setup, Site as _};
use rustix::process::Signal;

/// A request timeout that is long enough for a response, and short enough to wait out.
const SHORT: Duration = Duration::from_millis(300);

/// The index of the member that survives.
const ALONE: usize = 1;

fn last_member_standing(members: usize) -> anyhow::Result<()> {
    let group = Setup::kv().members(members).local()?;
    let kv = Kv::new(group.kv_member_ports(), DEADLINE * 2)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let ask = |member, request: Request| runtime.block_on(kv.ask(member, &request)).answer();
    let shows = |member, key: &str, value: &str| {
        let answer = ask(member, Request::get(key).local())?;
        ensure!(!answer.timeout && answer.value == value, "{key}: {answer:?}");
        Ok(())
    };
    let stored = ask(0, Request::set("stored", "before").blocking())?;
    assert!(stored.valid && !stored.timeout, "{stored:?}");
    eventually("every member has learned it", DEADLINE, || {
        (0..members).try_for_each(|member| shows(member, "stored", "before"))
    })?;
    group.leave_alone(ALONE)?;

    shows(ALONE, "stored", "before")?;
    let queued = ask(ALONE, Request::set("remembered", "meanwhile").local())?;
    assert!(queued.valid && queued.remembered, "not queued: {queued:?}");
    shows(ALONE, "remembered", "meanwhile")?;
    for request in [
        Request::swap("stored", "before", "never"),
        Request::get("stored"),
        Request::set("stored", "never, too"),
    ] {
        let answer = ask(ALONE, request.clone().within(SHORT))?;
        assert!(answer.timeout && !answer.valid, "{request:?}: {answer:?}");
    }

    restart_alone(&group)?;
    eventually("the member shows what it promised", DEADLINE, || {
        shows(ALONE, "remembered", "meanwhile")?;
        shows(ALONE, "stored", "before")
    })?;

    for pid in all_running_on(&group.dir()) {
        signal(pid, Signal::CONT)?;
    }
    group.all_ready()?;
    for member in 0..members {
        // The value may be late, but a request that fails is not retried.
        eventually("the queued write is committed", DEADLINE, || {
            match ask(member, Request::get("remembered").blocking()) {
                Ok(answer) if answer.value != "meanwhile" => anyhow::bail!("{answer:?}"),
                ended => Ok(ended),
            }
        })??;
        let stored = ask(member, Request::get("stored").blocking())?;
        assert_eq!(stored.value, "before", "a request that had timed out acted");
    }
    Ok(())
}

/// Kills the last member, too, and lets only it start again: the others are stopped as soon as they exist.
fn restart_alone(group: &Group) -> anyhow::Result<()> {
    let status = group.member_status(ALONE + 1)?;
    group.kill(&status)?;
    group.supervisor()?.signal(Signal::CONT)?;
    eventually("only the last member is started again", DEADLINE, || {
        for member in (0..group.size()).filter(|member| *member != ALONE) {
            // This excludes a child that the supervisor has forked but not yet executed: it could be any member's, and
            // pausing it would block the supervisor.
            let running = all_running_on(&group.member_dir(&format!("kv-{member}")));
            ensure!(!running.is_empty(), "kv-{member} does not run yet");
            for pid in running {
                signal(pid, Signal::STOP)?;
            }
        }
        let now = group.member_status(ALONE + 1)?;
        ensure!(pid(&now)? != pid(&status)?, "it is still the old process");
        Ok(())
    })
}

#[test]
fn last_of_three_reads_and_queues_writes() -> anyhow::Result<()> {
    last_member_standing(3)
}

#[test]
fn last_of_five_reads_and_queues_writes() -> anyhow::Result<()> {
    last_member_standing(5)
}
