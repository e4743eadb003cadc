//! A second network, whose machines reach the servers through a router with a DHCP relay.

use std::path::Path;

use super::{Switch, ends_with_us};
use crate::namespace::{ip, run};
use crate::program::stock;

/// The DHCP server's line for that network; see [`Switch::configure_dhcp`].
pub const RELAYED_RANGE: &str = "dhcp-range=10.0.2.150,10.0.2.199,255.255.255.0";

impl Switch {
    /// Creates the network 10.0.2.0/24 beside that of this many machines. Its relay forwards to each of `servers`.
    pub fn behind_relay(machines: usize, servers: &[&str], scratch: &Path) -> anyhow::Result<Self> {
        ip("link add far type bridge")?;
        ip("link set far up")?;
        ip("netns add router")?;
        for (bridge, address) in [("lan", "10.0.0.253/24"), ("far", "10.0.2.254/24")] {
            ip(&format!(
                "link add router-{bridge} type veth peer name {bridge} netns router"
            ))?;
            ip(&format!("link set router-{bridge} master {bridge} up"))?;
            ip(&format!("-n router addr add {address} dev {bridge}"))?;
            ip(&format!("-n router link set {bridge} up"))?;
        }
        ip("-n router addr add fd02::1/64 dev far nodad")?;
        run(
            "ip",
            &[
                "netns",
                "exec",
                "router",
                "sh",
                "-c",
                "echo 1 > /proc/sys/net/ipv4/ip_forward",
            ],
        )?;
        let route = "route add 10.0.2.0/24 via 10.0.0.253";
        ip(route)?;
        (1..=machines).try_for_each(|number| ip(&format!("-n m{number} {route}")))?;
        let mut relay = ends_with_us(Path::new("ip"));
        relay
            .args(["netns", "exec", "router"])
            .arg(stock("dnsmasq", "dnsmasq-base")?);
        relay.args("--no-daemon --log-facility=- --conf-file=/dev/null --port=0 --leasefile-ro".split(' '));
        // iPXE waits 13 s for an IPv6 router, unless it is told that there is none.
        relay.args([
            "--enable-ra",
            "--ra-param=far,high,0,0",
            "--dhcp-range=fd02::,ra-only",
        ]);
        relay.args(
            servers
                .iter()
                .map(|server| format!("--dhcp-relay=10.0.2.254,{server}")),
        );
        let place = scratch.join("relay");
        std::fs::create_dir_all(&place)?;
        Self::running("far", relay, &place)
    }
}
