//! Commands that run while the members still replay their logs.

use e2e::Group;
use serde_json::json;

#[test]
fn rollback_right_after_a_restart_of_all_members_undoes_the_last_change() -> anyhow::Result<()> {
    let group = Group::start()?;
    let file = group.scratch().join("next.json");
    for sessions in [111, 222] {
        let next = json!({"service": {"kind": "tftp", "sessionsMax": sessions}});
        std::fs::write(&file, next.to_string())?;
        group.succeed(&["config", "apply", "--yes", &file.display().to_string()])?;
    }
    group.kill_all_members()?;
    group.succeed(&["config", "rollback", "--yes"])?;
    let shown = group.succeed(&["config", "show"])?;
    assert!(shown.contains("\"sessionsMax\": 111"), "{shown}");
    Ok(())
}
