//! A key-value edge cache serves reads and queues writes while its WAN link is down, and catches up without fetching
//! again what it already has.

use anyhow::{Context, ensure};
use e2e::clock::DEADLINE;
use e2e::curl::Curl;
use e2e::machines::{Machines, address};
use e2e::process::Process;
use e2e::{Setup, Site, curl, eventually};
use serde_json::{Value, json};

use crate::caches::LOSSY;

/// The machine behind the WAN link. The others are the members.
const CACHE: usize = 4;

/// Prepares a request on a machine for a path of the local store.
fn request(number: usize, words: &[&str], path: &str) -> Curl {
    let url = format!("http://{}:2391/v1/{path}", address(number));
    curl(url).args(words).on(number)
}

/// Sends a request to the store on a machine. Returns the status and the JSON body of the response.
fn ask(number: usize, words: &[&str], path: &str) -> anyhow::Result<(u16, Value)> {
    let (status, body) = request(number, words, path).response()?;
    let json = serde_json::from_str(&body).with_context(|| format!("{path} on machine {number}: {body}"))?;
    Ok((status, json))
}

/// Checks the response of the store on a machine to a read.
fn holds(number: usize, path: &str, status: u16, value: &str) -> anyhow::Result<()> {
    let (came, json) = ask(number, &[], path)?;
    ensure!(
        came == status && json["value"] == value,
        "{path} on machine {number}: {came} {:.200}",
        json.to_string()
    );
    Ok(())
}

/// Changes something at a member of the group.
fn change(words: &[&str], path: &str) -> anyhow::Result<()> {
    let (status, json) = ask(1, words, &format!("{path}?blocking=true"))?;
    ensure!(status == 200 && json["valid"] == true, "{path}: {status} {json}");
    Ok(())
}

/// Waits until the edge cache has copied everything up to a revision. Until then it forwards reads to the group.
fn await_copy(machines: &Machines, revision: &Value) -> anyhow::Result<()> {
    eventually("the copy", DEADLINE, || {
        let detail = machines.status(CACHE)?.detail.context("no detail")?;
        let store = &detail.service_detail;
        ensure!(detail.ready && store["revision"] == *revision, "{store}");
        Ok(())
    })
}

/// Starts or restarts an edge cache of the keys below `app/`, with flags instead of a file.
fn start_cache(machines: &mut Machines) -> anyhow::Result<()> {
    let secret = machines.secret_file()?.display().to_string();
    let line = format!(
        "run kv --seeds 10.0.0.1,10.0.0.2,10.0.0.3 --secret-file {secret} --role cache --prefixes app/"
    );
    machines.start(CACHE, &Vec::from_iter(line.split(' ')))
}

/// Checks the edge cache's responses while its link is down. `large` is the value of `app/large`.
fn answers_alone(large: &str) -> anyhow::Result<()> {
    holds(CACHE, "kv/app/large?consistent=false", 200, large)?;
    holds(CACHE, "kv/app/mine?consistent=false", 200, "mine")?;
    holds(CACHE, "kv/app/none?consistent=false", 200, "")?;
    // These requests need the group.
    for path in [
        "kv/app/large?timeoutMs=200",
        "kv/other?consistent=false&timeoutMs=200",
    ] {
        let (status, json) = ask(CACHE, &[], path)?;
        ensure!(
            status == 504 && json["timeout"] == true,
            "{path}: {status} {json}"
        );
    }
    has_queued(1)
}

/// Checks the number of queued offline writes at the edge cache.
fn has_queued(writes: u64) -> anyhow::Result<()> {
    let (_, outbox) = ask(CACHE, &[], "outbox")?;
    ensure!(outbox["pending"] == writes, "{outbox}");
    Ok(())
}

#[test]
fn cache_reads_and_queues_writes_while_its_wan_link_is_down() -> anyhow::Result<()> {
    Setup::kv().cache().on_idle_machines(|machines| {
        let line = machines.add_wan_link(CACHE, LOSSY)?;
        machines.start_all(1..CACHE)?;
        let (large, file) = ("large ".repeat(150_000), machines.scratch().join("large"));
        std::fs::write(&file, &large)?;
        eventually("the group takes a value", DEADLINE, || {
            change(&["-T", &file.to_string_lossy()], "kv/app/large")
        })?;
        for key in ["kv/app/gone", "kv/other"] {
            change(&["-X", "PUT", "-d", "old"], key)?;
        }
        start_cache(machines)?;
        await_copy(machines, &json!(3))?;
        // The edge cache forwards requests for other keys, and those that need a quorum, to the group.
        holds(CACHE, "kv/other?consistent=false", 200, "old")?;
        let through = "kv/app/through?blocking=true";
        let (status, answer) = ask(CACHE, &["-X", "PUT", "-d", "by the cache"], through)?;
        ensure!(status == 200 && answer["valid"] == true, "{status} {answer}");
        let revision = &answer["revision"];
        await_copy(machines, revision)?;

        line.cut(true);
        let mine = ["-X", "PUT", "-d", "mine"];
        let (status, answer) = ask(CACHE, &mine, "kv/app/mine?consistent=false")?;
        ensure!(status == 202 && answer["remembered"] == true, "{status} {answer}");
        answers_alone(&large)?;
        change(&["-X", "DELETE"], "kv/app/gone")?;
        change(&["-X", "PUT", "-d", "new"], "kv/app/new")?;
        start_cache(machines)?;
        eventually("the same after a restart", DEADLINE, || answers_alone(&large))?;
        let watch = request(CACHE, &["-N", "-m", "0"], &format!("watch/app/?from={revision}"));
        let watch = Process::start("a watch", watch.command(), machines.scratch().join("events"))?;
        watch.await_output("app/through")?;

        let before = line.passed();
        line.cut(false);
        eventually("the write at the group", DEADLINE, || {
            holds(1, "kv/app/mine", 200, "mine")
        })?;
        for event in ["event: delete", "app/new", "app/mine"] {
            watch.await_output(event)?;
        }
        holds(CACHE, "kv/app/gone?consistent=false", 200, "")?;
        eventually("an empty outbox", DEADLINE, || has_queued(0))?;
        let came = line.passed().arrived - before.arrived;
        eprintln!("{came} bytes came for three small changes, with all handshakes");
        ensure!(came < 50_000, "{came} bytes came");
        machines.cli_says("status --dir /var/lib/quorate/kv", 0, " cache ")?;
        let got = machines
            .at(CACHE)
            .cli("kv get app/new --local --dir /var/lib/quorate/kv")?;
        ensure!(got == "new", "{got}");
        Ok(())
    })
}

fn put(value: &str) -> anyhow::Result<()> {
    eventually("a write", DEADLINE, || {
        change(&["-X", "PUT", "-d", value], "kv/key")
    })
}

/// Makes the edge cache queue a write of `key` with its name as the value.
fn queue(key: &str) -> anyhow::Result<()> {
    eventually("an offline write", DEADLINE, || {
        let (status, json) = ask(
            CACHE,
            &["-X", "PUT", "-d", key],
            &format!("kv/{key}?consistent=false"),
        )?;
        ensure!(status == 202, "{status} {json}");
        Ok(())
    })
}

fn copy_directory(from: &std::path::Path, to: &std::path::Path) -> anyhow::Result<()> {
    let mut command = std::process::Command::new("cp");
    command.arg("-a").args([from, to]);
    e2e::process::run(command, None).map(drop)
}

/// Runs a test on a single member, and an edge cache that has copied its `key`.
fn with_one_member(test: impl FnOnce(&mut Machines) -> anyhow::Result<()>) -> anyhow::Result<()> {
    Setup::kv().members(1).spares(CACHE - 1).on_machines(|machines| {
        put("old")?;
        machines.edit(CACHE, |file| file["role"] = "cache".into())?;
        machines.start_configured(CACHE)?;
        let revision = ask(1, &[], "kv/key")?.1["revision"].clone();
        await_copy(machines, &revision)?;
        test(machines)
    })
}

#[test]
fn cache_keeps_its_keys_for_an_empty_group() -> anyhow::Result<()> {
    with_one_member(|machines| {
        let cache_has = |value| holds(CACHE, "kv/key?consistent=false", 200, value);
        machines.kill(1);
        std::fs::remove_dir_all(machines.data(1))?;
        machines.start_configured(1)?;
        machines.await_alarm(CACHE, Some("lead to an empty group"))?;
        let (status, json) = ask(CACHE, &["-X", "PUT", "-d", "forwarded"], "kv/key")?;
        ensure!(status == 504, "the empty group has got a write: {status} {json}");
        cache_has("old")?;
        put("new")?;
        eventually("the key of the new group", DEADLINE, || cache_has("new"))
    })
}

#[test]
fn cache_sends_a_restored_group_the_write_that_only_the_former_one_has_committed() -> anyhow::Result<()> {
    with_one_member(|machines| {
        let archive = machines.scratch().join("archive").display().to_string();
        machines.cli(&format!("backup --service kv --archive {archive}"))?;
        queue("first")?;
        eventually("the outbox is empty", DEADLINE, || has_queued(0))?;
        // The feed stalls at this value, and reports the later write only after it.
        machines.block(CACHE, "meta length gt 1400")?;
        put(&"x".repeat(5000))?;
        queue("late")?;
        let has_arrived = || holds(1, "kv/late", 200, "late");
        eventually("the former group has the write", DEADLINE, has_arrived)?;
        has_queued(1)?;
        machines.kill(1);
        // The kernel keeps sending what a dead process has written, which would report the write after all.
        eventually("the former feed has ended", DEADLINE, || {
            let unsent = machines.program(1, &["ss".into()], &["-Htn", "state", "fin-wait-1"]);
            let unsent = e2e::process::run(unsent, None)?;
            ensure!(unsent.trim().is_empty(), "{unsent}");
            Ok(())
        })?;
        machines.start_restored(1, &["--archive", &archive])?;
        machines.unblock(CACHE)?;
        // Any merge is repeated after a whole `DEADLINE`.
        eventually("the restored group has it", DEADLINE * 3 / 4, has_arrived)
    })
}

#[test]
fn large_offline_write_crosses_a_thin_uplink() -> anyhow::Result<()> {
    with_one_member(|machines| {
        // The value takes 25 s.
        machines.limit_rate(CACHE, "256kbit")?;
        let (large, file) = ("x".repeat(800_000), machines.scratch().join("large"));
        std::fs::write(&file, &large)?;
        let (status, _) = ask(
            CACHE,
            &["-T", &file.to_string_lossy()],
            "kv/large?consistent=false",
        )?;
        ensure!(status == 202);
        eventually("the value arrives", DEADLINE, || {
            holds(1, "kv/large", 200, &large)
        })
    })
}

#[test]
fn cache_that_only_small_packets_reach_degrades_its_group() -> anyhow::Result<()> {
    with_one_member(|machines| {
        machines.block(CACHE, "meta length gt 1400")?;
        put(&"x".repeat(5000))?;
        eventually("the finding", 3 * DEADLINE, || {
            machines.cli_says("status --check", 4, "cannot copy from it")
        })?;
        machines.unblock(CACHE)?;
        machines.await_cli("status --check", 0, "").map(drop)
    })
}

#[test]
fn cache_on_an_old_copy_of_its_disk_loses_no_later_offline_write() -> anyhow::Result<()> {
    with_one_member(|machines| {
        let (data, copy) = (machines.data(CACHE), machines.disk(CACHE).join("copy"));
        machines.kill(CACHE);
        copy_directory(&data, &copy)?;
        machines.start_configured(CACHE)?;
        queue("first")?;
        eventually("the first write", DEADLINE, || holds(1, "kv/first", 200, "first"))?;

        machines.kill_all([1, CACHE]);
        std::fs::remove_dir_all(&data)?;
        std::fs::rename(&copy, &data)?;
        machines.start_configured(CACHE)?;
        queue("second")?;
        machines.start_configured(1)?;
        eventually("the second write", DEADLINE, || {
            holds(1, "kv/second", 200, "second")
        })
    })
}

#[test]
fn clone_of_a_cache_loses_neither_its_own_offline_writes_nor_those_on_the_copied_disk() -> anyhow::Result<()>
{
    with_one_member(|machines| {
        let (data, copy) = (machines.data(CACHE), machines.disk(CACHE).join("copy"));
        let start_as = |machines: &mut Machines, name: &str| {
            machines.edit(CACHE, |file| file["name"] = name.into())?;
            machines.start_configured(CACHE)
        };
        machines.kill(1);
        queue("copied")?;
        machines.kill(CACHE);
        copy_directory(&data, &copy)?;
        start_as(machines, "clone")?;
        queue("earlier")?;
        machines.kill(CACHE);

        // The other machine's later write reaches the group first.
        let parked = machines.disk(CACHE).join("parked");
        std::fs::rename(&data, &parked)?;
        std::fs::rename(&copy, &data)?;
        start_as(machines, "original")?;
        queue("later")?;
        machines.start_configured(1)?;
        eventually("the outbox is empty", DEADLINE, || has_queued(0))?;
        machines.kill(CACHE);
        std::fs::remove_dir_all(&data)?;
        std::fs::rename(&parked, &data)?;
        start_as(machines, "clone")?;
        eventually("the clone's outbox is empty", DEADLINE, || has_queued(0))?;
        ["copied", "earlier", "later"]
            .iter()
            .try_for_each(|key| holds(1, &format!("kv/{key}"), 200, key))
    })
}

#[test]
fn offline_writes_at_a_cache_are_refused_once_the_store_is_far_beyond_its_quota() -> anyhow::Result<()> {
    with_one_member(|machines| {
        machines.write_file(
            1,
            "quota",
            r#"{"service": {"kind": "kv", "access": "open", "storageBytesMax": "4Mi"}}"#,
        )?;
        machines.cli("config apply --take-over /var/lib/quorate/quota")?;
        let value = machines.disk(CACHE).join("value");
        std::fs::write(&value, vec![b'x'; 1 << 20])?;
        let put = |number: u32| {
            let body = format!("@{}", value.display());
            ask(
                CACHE,
                &["-X", "PUT", "--data-binary", &body],
                &format!("kv/{number}?consistent=false"),
            )
        };
        for number in 0..20 {
            ensure!(put(number)?.0 == 202);
            eventually("the merge", DEADLINE, || has_queued(0))?;
        }
        for number in 20..35 {
            ensure!(put(number)?.0 == 202);
        }
        // A forwarded read waits for the outbox.
        ensure!(ask(CACHE, &[], "kv/key?timeoutMs=3000")?.0 == 504);
        has_queued(15)?;
        change(&["-X", "DELETE"], "kv/0")?;
        eventually("the next write", DEADLINE, || has_queued(14))
    })
}

#[test]
fn cache_whose_seed_never_responds_is_found_by_commands() -> anyhow::Result<()> {
    Setup::kv().members(1).on_idle_machines(|machines| {
        let silent = std::net::TcpListener::bind("0.0.0.0:0")?;
        let seed = format!("10.0.0.254:{}", silent.local_addr()?.port());
        let file = json!({"role": "cache", "seeds": [seed], "service": {"kind": "kv"}});
        machines.configure(1, &file)?;
        machines.start_configured(1)?;
        eventually("the admin port", DEADLINE, || machines.status(1))?;
        machines.cli_says("status --dir /var/lib/quorate/kv", 0, " cache ")?;
        Ok(())
    })
}
