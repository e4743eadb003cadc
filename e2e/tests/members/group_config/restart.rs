//! Commands that run while the members still replay their logs.

use e2e::{Group, Site};
use serde_json::json;

#[test]
fn rollback_right_after_a_restart_of_all_members_undoes_the_last_change() -> anyhow::Result<()> {
    let group = Group::start()?;

    for sessions in [111, 222] {
        let next = json!({"service": {"kind": "tftp", "sessionsMax": sessions}});
        group.cli_with_file("config apply --yes", &next)?;
    }
    group.kill_all_members()?;
    group.cli("config rollback --yes")?;
    group.cli_says("config show", 0, "\"sessionsMax\": 111").map(drop)
}
