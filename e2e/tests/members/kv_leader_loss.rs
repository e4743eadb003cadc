//! Runs the README's `curl` commands on a real group, and kills the leader between two of them.

use anyhow::ensure;
use e2e::clock::{DEADLINE, eventually};
use e2e::curl::Curl;
use e2e::{Setup, curl};

/// Sends a request, which must not time out, and checks the fields `valid` and `value` of the response.
fn answers(request: Curl, valid: bool, value: &str) -> anyhow::Result<()> {
    let answer = request.json()?;
    let is_expected = answer["valid"] == valid && answer["timeout"] == false && answer["value"] == value;
    ensure!(is_expected, "{request:?}: {answer}");
    Ok(())
}

#[test]
fn curl_sets_gets_and_swaps_and_a_dead_leader_is_not_noticed_for_long() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let url = format!("http://127.0.0.1:{}/v1/kv/greeting", group.kv_port());
    let swap = |old: &str, new: &str| {
        let body = format!(r#"{{"oldValue":"{old}","newValue":"{new}"}}"#);
        curl(format!("{url}/swap?blocking=true")).post(&body)
    };
    answers(curl(&url), false, "")?;
    let set = curl(&url).put("hello").json()?;
    assert!(set["valid"] == true && set["timeout"] == false, "{set}");
    answers(curl(&url), true, "hello")?;
    answers(swap("hello", "goodbye"), true, "goodbye")?;
    answers(swap("hello", "again"), false, "goodbye")?;
    group.kill_leader()?;
    let set = curl(format!("{url}?blocking=true")).put("still here").json()?;
    assert!(set["valid"] == true && set["timeout"] == false, "{set}");
    answers(curl(&url), true, "still here")?;
    group.all_ready()?;
    // On every member's own port, the killed one's too.
    for port in group.kv_member_ports() {
        let url = format!("http://127.0.0.1:{port}/v1/kv/greeting");
        answers(curl(format!("{url}?blocking=true")), true, "still here")?;
        eventually("the member has learned it, too", DEADLINE, || {
            answers(curl(format!("{url}?consistent=false")), true, "still here")
        })?;
    }
    Ok(())
}
