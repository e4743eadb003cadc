//! `quorate-agent kv` as scripts use it: what it prints, and its exit status.
#![expect(clippy::unwrap_used, reason = "helpers of tests fail the test")]

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::{Group, Setup, Site as _};

/// The exit status, output and errors of `quorate-agent kv LINE`.
fn kv(group: &Group, line: &str) -> (i32, String, String) {
    let words = Vec::from_iter(["kv"].into_iter().chain(line.split(' ')));
    let output = group.command(&words).unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (
        output.status.code().unwrap(),
        text(&output.stdout),
        text(&output.stderr),
    )
}

#[test]
fn exit_status_tells_done_from_not_done_from_timed_out() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let said = |line: &str| {
        let (code, out, _) = kv(&group, line);
        (code, out)
    };
    let printed = |code: i32, out: &str| (code, out.to_owned());
    assert_eq!(said("get k --blocking"), printed(1, ""));
    assert_eq!(said("set k one --blocking"), printed(0, ""));
    assert_eq!(said("get k --blocking"), printed(0, "one"));
    assert_eq!(said("swap k one two --blocking"), printed(0, "two"));
    assert_eq!(said("swap k one three --blocking"), printed(1, "two"));
    let (code, json) = said("get k --blocking --json");
    let json: serde_json::Value = serde_json::from_str(&json)?;
    assert_eq!((code, &json["value"]), (0, &serde_json::json!("two")));
    assert_eq!(said("delete k --blocking").0, 0);
    assert_eq!(said("delete k --blocking").0, 1);
    let (code, _, words) = kv(&group, &format!("set {} v", "k".repeat(2000)));
    assert!(code == 5 && words.contains("2000 bytes"), "{code} {words}");
    assert_eq!(kv(&group, "set").0, 2);

    // One member is left.
    group.leave_alone(0)?;
    let (code, out, words) = kv(&group, "set k never --timeout-ms 300");
    assert!(
        code == 3 && out.is_empty() && words.contains("never will"),
        "{code} {out} {words}"
    );
    assert_eq!(kv(&group, "set k alone --local").0, 0);
    let (code, out, _) = kv(&group, "get k --local");
    assert_eq!((code, out.as_str()), (0, "alone"));
    let (code, outbox, _) = kv(&group, "outbox");
    let outbox: serde_json::Value = serde_json::from_str(&outbox)?;
    assert_eq!((code, &outbox["pending"]), (0, &serde_json::json!(1)));
    group.kill(&group.member_status(1)?)?;
    let (code, _, words) = kv(&group, "get k --local");
    assert!(
        code == 5 && words.contains("no member of the group"),
        "{code} {words}"
    );
    Ok(())
}

#[test]
fn journals_watching_and_messages() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let said = |line: &str| {
        let (code, out, words) = kv(&group, line);
        assert_eq!(code, 0, "{line}: {words}");
        out
    };
    assert_eq!(said("append j first --blocking"), "1\n");
    assert_eq!(said("append j second --blocking"), "2\n");
    assert_eq!(said("entries j --blocking"), "1\tfirst\n2\tsecond\n");
    assert_eq!(said("entries j --from 2 --blocking"), "2\tsecond\n");
    assert_eq!(kv(&group, "entries none --blocking").0, 1);

    said("set w/a 1 --blocking");
    said("set x 1 --blocking");
    said("delete w/a --blocking");
    let changes = said("watch w/ --from 1 --count 2");
    assert_eq!(changes, "put\tw/a\t1\ndelete\tw/a\t\n");
    let change = said("watch x --exact --from 1 --count 1 --json");
    let change: serde_json::Value = serde_json::from_str(&change)?;
    assert_eq!((&change["key"], &change["value"]), (&"x".into(), &"1".into()));

    assert_eq!(said("publish news unheard"), "0\n");
    std::thread::scope(|scope| {
        let listening = scope.spawn(|| said("subscribe news --count 1"));
        eventually("the subscriber is found", DEADLINE, || {
            ensure!(said("publish news heard") == "1\n", "no subscriber yet");
            Ok(())
        })?;
        assert_eq!(listening.join().unwrap(), "heard\n");
        Ok(())
    })
}

#[test]
fn transactions_locks_and_prefixes() -> anyhow::Result<()> {
    let group = Setup::kv().members(1).local()?;
    let said = |line: &str| {
        let (code, out, _) = kv(&group, &format!("{line} --blocking"));
        (code, out)
    };
    let printed = |code: i32, out: &str| (code, out.to_owned());
    let two = r#"{"then":[{"set":"p/a","value":"1"},{"set":"p/b","value":"2"}]}"#;
    assert_eq!(said(&format!("txn {two}")).0, 0);
    // Standard input is empty here, so the value is empty.
    assert_eq!(said("set p/c -").0, 0);
    assert_eq!(said("get p/c"), printed(0, ""));
    assert_eq!(said("delete --recurse p/"), printed(0, "3\n"));
    assert_eq!(said("delete --recurse p/"), printed(1, "0\n"));

    let (_, lease) = said("lease grant 1000");
    let lease = lease.trim();
    // The empty word between the two spaces is the old value.
    let lock = |holder: &str| said(&format!("swap lock  {holder} --lease {lease}"));
    assert_eq!(lock("first"), printed(0, "first"));
    assert_eq!(lock("second"), printed(1, "first"));
    assert_eq!(said(&format!("lease revoke {lease}")).0, 0);
    assert_eq!(said("get lock").0, 1);
    assert_eq!(said("set short v --ttl 1000").0, 0);
    assert_eq!(said("set short v --ttl 1000 --lease 1").0, 2);
    Ok(())
}
