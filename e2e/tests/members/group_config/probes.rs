//! The verdict follows real requests on each client port.

use super::*;

#[test]
fn port_that_connects_but_never_responds_is_down_without_a_virtual_ip() -> anyhow::Result<()> {
    isolated(
        "group_config::probes::port_that_connects_but_never_responds_is_down_without_a_virtual_ip",
        || {
            let place = tempfile::tempdir()?;
            let mut machines = Machines::connect(1, place.path())?;
            for (service, port, code, finding) in [
                (
                    json!({"kind": "kv"}),
                    2390,
                    3,
                    "its key-value port at 127.0.0.1:2390 fails",
                ),
                (
                    json!({"kind": "adc"}),
                    1511,
                    3,
                    "its ADC port at 127.0.0.1:1511 fails",
                ),
                (
                    json!({"kind": "tftp", "http": {"listen": "0.0.0.0:80"}}),
                    80,
                    4,
                    "its HTTP port at 127.0.0.1:80 fails",
                ),
                (
                    json!({"kind": "adc", "proxyNetworks": ["127.0.0.0/8"]}),
                    1511,
                    3,
                    "its ADC port",
                ),
            ] {
                let kind: ServiceKind = serde_json::from_value(service["kind"].clone())?;
                machines = machines.running(kind);
                machines.block(1, &format!("tcp dport {port} tcp flags & psh != 0"))?;
                machines.configure(1, &json!({"seeds": ["10.0.0.1"], "service": service}))?;
                machines.start_configured(1)?;
                await_status(&machines, code, finding)?;
                machines.unblock(1)?;
                await_status(&machines, 0, "is healthy")?;
                machines.kill(1);
                fs::remove_dir_all(machines.disk(1).join(kind.name()))?;
            }
            Ok(())
        },
    )
}

#[test]
fn blocked_proxy_dhcp_port_degrades_the_group() {
    let name = "probes::blocked_proxy_dhcp_port_degrades_the_group";
    on_three(name, &rule("old"), |machines| {
        ALL.into_iter()
            .try_for_each(|number| machines.block(number, "udp dport 4011"))?;
        await_status(machines, 0, "tftp is healthy")?;
        command(machines, "config apply @", json!({"service": {"proxyDhcp": {}}}))?;
        machines.run(1, &["config", "confirm"])?;
        await_status(machines, 4, "its ProxyDHCP port at 10.0.0.100:4011 fails")?;
        await_status(machines, 4, "cannot reach the leader's client port")?;
        ALL.into_iter().try_for_each(|number| machines.unblock(number))?;
        await_status(machines, 0, "tftp is healthy")
    });
}
