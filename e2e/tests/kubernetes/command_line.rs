//! The agent's commands need no flags inside a pod.

use anyhow::ensure;
use e2e::kubernetes::{ClusterTest, DEADLINE};
use e2e::{Setup, eventually};

#[test]
fn commands_need_no_flags_in_a_pod_of_each_kind() -> anyhow::Result<()> {
    ClusterTest::shared("command-line").run(|space, _operator| {
        let tftp = [
            ("profiles assign local default", "boots"),
            ("profiles ls", "default"),
            ("files ls --json", "[]"),
            ("devices --json", "devices"),
        ];
        for (setup, name, own) in [
            (Setup::tftp(), "boot", &tftp[..]),
            (
                Setup::kv(),
                "store",
                &[("kv set colour red", ""), ("kv get colour", "red")],
            ),
            (
                Setup::adc(),
                "hub",
                &[("adc ban 192.0.2.1", "banned"), ("adc bans", "192.0.2.1")],
            ),
        ] {
            setup.pods(space, name)?;
            let transfer = format!("members transfer {name}-2");
            let common = [
                (transfer.as_str(), "leads"),
                ("status", "leader"),
                ("members ls", "voter"),
                ("config show", "kind"),
                ("backup --archive /var/lib/quorate/archive", "log index"),
            ];
            for (line, expected) in common.iter().chain(own) {
                let command = Vec::from_iter(["quorate-agent"].into_iter().chain(line.split(' ')));
                // `kubectl exec` fails while the API server's datastore fails over.
                eventually(line, DEADLINE, || {
                    let text = space.exec(&format!("{name}-1"), &command)?;
                    ensure!(text.contains(expected), "{text}");
                    Ok(())
                })?;
            }
        }
        Ok(())
    })
}
