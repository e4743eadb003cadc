//! The verdict follows real requests on each client port.

use super::*;

#[test]
fn port_that_connects_but_never_responds_is_down_without_a_virtual_ip() -> anyhow::Result<()> {
    let proxied = Setup::adc().options(json!({"proxyNetworks": ["127.0.0.0/8"]}));
    Setup::tftp().members(1).on_idle_machines(|machines| {
        for (setup, port, code, finding) in [
            (Setup::kv(), 2390, 3, "its key-value port at 127.0.0.1:2390 fails"),
            (Setup::adc(), 1511, 3, "its ADC port at 127.0.0.1:1511 fails"),
            (with_http(), 80, 4, "its HTTP port at 127.0.0.1:80 fails"),
            (proxied, 1511, 3, "its ADC port"),
        ] {
            machines.block(1, &format!("tcp dport {port} tcp flags & psh != 0"))?;
            machines.configure(1, &setup.members(1).file(1))?;
            machines.start_configured(1)?;
            await_status(machines, code, finding)?;
            machines.unblock(1)?;
            await_status(machines, 0, "is healthy")?;
            machines.reset()?;
        }
        Ok(())
    })
}

#[test]
fn blocked_proxy_dhcp_port_degrades_the_group() -> anyhow::Result<()> {
    on_three(rule("old"), |machines| {
        block_all(machines, "udp dport 4011")?;
        await_status(machines, 0, "tftp is healthy")?;
        change(machines, json!({"service": {"proxyDhcp": {}}}))?;
        machines.cli("config confirm")?;
        await_status(machines, 4, "its ProxyDHCP port at 10.0.0.100:4011 fails")?;
        await_status(machines, 4, "cannot reach the leader's client port")?;
        ALL.into_iter().try_for_each(|number| machines.unblock(number))?;
        await_status(machines, 0, "tftp is healthy")
    })
}
