//! The agent's commands need no flags inside a pod.

use anyhow::ensure;
use e2e::eventually;
use e2e::kubernetes::{Cluster, DEADLINE, Namespace, Operator, Resource};

#[test]
fn commands_need_no_flags_in_a_pod_of_each_kind() -> anyhow::Result<()> {
    let cluster = Cluster::share()?;
    Operator::define(&cluster)?;
    let space = Namespace::new(&cluster, "command-line")?;
    let _operator = Operator::start(&space)?;
    let tftp = [
        ("profiles assign local default", "boots"),
        ("profiles ls", "default"),
        ("files ls --json", "[]"),
        ("devices --json", "devices"),
    ];
    for (kind, name, own) in [
        ("TftpCluster", "boot", &tftp[..]),
        (
            "KvCluster",
            "store",
            &[("kv set colour red", ""), ("kv get colour", "red")],
        ),
        (
            "AdcHub",
            "hub",
            &[("adc ban 192.0.2.1", "banned"), ("adc bans", "192.0.2.1")],
        ),
    ] {
        let manifest = format!(
            "apiVersion: quorate.dev/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{replicas: 3}}"
        );
        Resource::apply(&space, kind, name, &manifest)?;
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
}
