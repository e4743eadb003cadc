//! Pure: decides which interface a virtual IP belongs on, and what has to change to put it there.

use std::io;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::address::virtual_mac::MacvlanInterface;

/// TTL of a virtual IP between renewals: the shortest that Linux supports.
pub(crate) const TTL_SECONDS: u32 = 1;

/// Maximum number of subnets listed in an error message.
const NAMED_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Interface {
    pub(crate) index: u32,
    pub(crate) name: String,
}

/// An address that this machine has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Present {
    pub(crate) interface: Interface,
    pub(crate) network: IpNet,
    /// Remaining TTL of the address; `None` if it is permanent.
    pub(crate) seconds: Option<u32>,
}

impl Present {
    /// Whether this address is a virtual IP, judged by its short TTL. Addresses from DHCP and IPv6 routers last for
    /// minutes.
    fn follows(&self) -> bool {
        self.seconds.is_some_and(|seconds| seconds <= TTL_SECONDS)
    }
}

/// This machine's addresses and interfaces, as the kernel reports them.
#[derive(Debug)]
pub(crate) struct Machine {
    /// The interface that the configuration names.
    pub(crate) named: Option<Interface>,
    pub(crate) present: Vec<Present>,
}

/// The changes needed to hold one virtual IP.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Plan<'a> {
    /// Copies of the address left over from another configuration: on another interface, or with another prefix length.
    pub(crate) remove: Vec<&'a Present>,
    /// The interface that has the address, or should get it.
    pub(crate) interface: &'a Interface,
    /// With a virtual MAC address: the macvlan interface on top of `interface` that carries the address.
    pub(crate) own: Option<MacvlanInterface>,
    /// Whether the interface already has the address.
    pub(crate) is_there: bool,
    /// Whether the interface has no other address in this subnet, and so possibly no route to it.
    pub(crate) is_alone: bool,
}

/// Why this machine cannot hold or announce a virtual IP. The message says what to do.
#[derive(Debug, thiserror::Error)]
pub enum Obstacle {
    /// The address is configured statically on this machine.
    #[error(
        "{address} is configured on {interface}: remove it there, since only the leader's machine may have \
             the virtual IP"
    )]
    Configured {
        /// The virtual IP.
        address: IpAddr,
        /// The interface on which it is configured.
        interface: String,
    },
    /// No interface has another address in the virtual IP's subnet.
    #[error(
        "this machine has no address in the network of {address}. Its networks are {networks}: use an address \
         in one of them, with the same prefix length, or name the interface"
    )]
    NoNetwork {
        /// The virtual IP.
        address: IpNet,
        /// The machine's subnets and their interfaces, formatted for the message.
        networks: String,
    },
    /// Several interfaces have addresses in the virtual IP's subnet.
    #[error("several interfaces ({interfaces}) are in the network of {address}: name one of them")]
    SeveralInterfaces {
        /// The virtual IP.
        address: IpNet,
        /// Names of the interfaces.
        interfaces: String,
    },
    /// The named interface does not exist.
    #[error("this machine has no interface {0} for the virtual IP: name one that `ip link` lists")]
    NoInterface(String),
    /// The interface for the virtual IP is down or has no carrier.
    #[error(
        "{interface}, the interface for {address}, is down or has no carrier: check its cable and its switch port"
    )]
    NoCarrier {
        /// The virtual IP.
        address: IpAddr,
        /// The interface that would get the address.
        interface: String,
    },
    /// The capability `CAP_NET_ADMIN` is missing.
    #[error(
        "changing addresses needs the capability CAP_NET_ADMIN: grant it to the process, or run it as root"
    )]
    MayNotChange(#[source] io::Error),
    /// The capability `CAP_NET_RAW` is missing.
    #[error(
        "announcing addresses needs the capability CAP_NET_RAW: grant it to the process, or run it as root"
    )]
    MayNotAnnounce(#[source] io::Error),
    /// Reading the machine's addresses from the kernel failed.
    #[error("reading the addresses of this machine")]
    Read(#[source] io::Error),
    /// The kernel refused to add or remove an address.
    #[error("changing {address} on {interface}")]
    Change {
        /// The virtual IP.
        address: IpNet,
        /// The interface that has the address, or should get it.
        interface: String,
        /// The kernel's error.
        source: io::Error,
    },
    /// The network card or its driver accepts no additional MAC address, or the kernel lacks the `macvlan` module.
    #[error(
        "{interface} accepts no additional MAC address: name another interface, or turn the virtual MAC address off"
    )]
    Hardware {
        /// The parent interface.
        interface: String,
        /// The kernel's error.
        source: io::Error,
    },
    /// Sending the ARP announcement or neighbour advertisement failed.
    #[error("announcing {address} on {interface}")]
    Announce {
        /// The virtual IP.
        address: IpAddr,
        /// The interface that has the address.
        interface: String,
        /// The kernel's error.
        source: io::Error,
    },
}

/// Plans the changes that make `machine` hold `address`, with a virtual MAC address if `own` is set.
pub(crate) fn plan(address: IpNet, machine: &Machine, own: bool) -> Result<Plan<'_>, Obstacle> {
    let (same, others): (Vec<_>, Vec<_>) = machine
        .present
        .iter()
        .partition(|present| present.network.addr() == address.addr());
    if let Some(foreign) = same.iter().find(|present| !present.follows()) {
        return Err(Obstacle::Configured {
            address: address.addr(),
            interface: foreign.interface.name.clone(),
        });
    }
    // Ignore virtual IPs of this or any other group, because they may disappear at any time.
    let mut neighbours: Vec<&Interface> = others
        .iter()
        .filter(|present| !present.follows() && present.network.trunc() == address.trunc())
        .map(|present| &present.interface)
        .collect();
    neighbours.sort_by_key(|interface| interface.index);
    neighbours.dedup();
    let interface = match (&machine.named, neighbours.as_slice()) {
        (Some(named), _) => named,
        (None, &[only]) => only,
        (None, []) => {
            return Err(Obstacle::NoNetwork {
                address,
                networks: networks(machine, address),
            });
        }
        (None, several) => {
            return Err(Obstacle::SeveralInterfaces {
                address,
                interfaces: list(several.iter().map(|interface| interface.name.clone())),
            });
        }
    };
    let own = match address.addr() {
        IpAddr::V4(address) if own => Some(MacvlanInterface::of(address)),
        _ => None,
    };
    let right = own.as_ref().map_or(&interface.name, |own| &own.name);
    let (there, remove): (Vec<_>, Vec<_>) = same
        .into_iter()
        .partition(|present| present.interface.name == *right && present.network == address);
    Ok(Plan {
        remove,
        interface: there.first().map_or(interface, |there| &there.interface),
        own,
        is_there: !there.is_empty(),
        is_alone: !neighbours.contains(&interface),
    })
}

/// Returns those of `addresses` that this process, or a killed predecessor, has left on the machine.
pub(crate) fn left_over<'a>(addresses: &[IpNet], machine: &'a Machine) -> Vec<&'a Present> {
    let ours = |present: &&Present| {
        let address = present.network.addr();
        present.follows() && addresses.iter().any(|own| own.addr() == address)
    };
    machine.present.iter().filter(ours).collect()
}

/// Formats the machine's subnets of the same IP family as `address`, for an error message.
fn networks(machine: &Machine, address: IpNet) -> String {
    let mut networks: Vec<_> = machine
        .present
        .iter()
        .filter(|present| !present.follows() && present.network.addr().is_ipv4() == address.addr().is_ipv4())
        .filter(|present| !is_of_one_link(present.network.addr()))
        .map(|present| format!("{} on {}", present.network.trunc(), present.interface.name))
        .collect();
    // With IPv6, an interface often has several addresses in one subnet.
    networks.sort();
    networks.dedup();
    if networks.is_empty() {
        return "none".to_owned();
    }
    list(networks.into_iter())
}

/// Whether the address is loopback or link-local, and so useless to clients elsewhere.
fn is_of_one_link(address: IpAddr) -> bool {
    address.is_loopback() || matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

fn list(words: impl ExactSizeIterator<Item = String>) -> String {
    let more = words.len().saturating_sub(NAMED_MAX);
    let mut words: Vec<_> = words.take(NAMED_MAX).collect();
    if more > 0 {
        words.push(format!("{more} more"));
    }
    words.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn interface(name: &str) -> Interface {
        let names = ["lo", "eth0", "eth1"];
        let index = names.iter().position(|known| *known == name).unwrap();
        Interface {
            index: u32::try_from(index).unwrap() + 1,
            name: name.to_owned(),
        }
    }

    /// Builds a machine from lines such as `eth0 10.0.0.1/24`, optionally followed by the address's TTL in seconds.
    fn machine(lines: &[&str]) -> Machine {
        let present = lines.iter().map(|line| {
            let words: Vec<_> = line.split(' ').collect();
            Present {
                interface: interface(words[0]),
                network: words[1].parse().unwrap(),
                seconds: words.get(2).map(|seconds| seconds.parse().unwrap()),
            }
        });
        Machine {
            named: None,
            present: present.collect(),
        }
    }

    const USUAL: [&str; 6] = [
        "lo 127.0.0.1/8",
        "eth0 10.0.0.1/24 3600",
        "eth1 192.168.7.1/16",
        "eth0 fd00::1/64",
        "eth0 fe80::1/64",
        "eth1 fe80::2/64",
    ];

    fn text(address: &str, machine: &Machine) -> String {
        match plan(address.parse().unwrap(), machine, false) {
            Ok(plan) => format!("{plan:?}"),
            Err(obstacle) => obstacle.to_string(),
        }
    }

    #[test]
    fn address_goes_where_its_network_is() {
        let usual = machine(&USUAL);
        for (address, expected) in [
            ("10.0.0.100/24", "eth0"),
            ("192.168.0.1/16", "eth1"),
            ("fd00::100/64", "eth0"),
        ] {
            let plan = plan(address.parse().unwrap(), &usual, false).unwrap();
            assert_eq!(*plan.interface, interface(expected));
            assert_eq!(
                (plan.remove.len(), plan.is_there, plan.is_alone),
                (0, false, false)
            );
        }
    }

    #[test]
    fn without_its_network_the_error_names_those_that_are_there() {
        assert_eq!(
            text("10.0.1.100/24", &machine(&USUAL)),
            "this machine has no address in the network of 10.0.1.100/24. Its networks are 10.0.0.0/24 on eth0, \
             192.168.0.0/16 on eth1: use an address in one of them, with the same prefix length, or name the \
             interface"
        );
        let none = text("fd00::100/64", &machine(&["lo ::1/128", "eth0 fe80::1/64"]));
        assert!(none.contains("networks are none"), "{none}");
        // Virtual IPs may disappear at any time, so they do not count as the machine's subnets.
        let only_ours = ["eth0 10.0.0.100/24 1", "eth0 10.0.0.101/24 0"];
        assert!(text("10.0.0.100/24", &machine(&only_ours)).contains("networks are none"));
    }

    #[test]
    fn of_two_interfaces_in_one_network_a_person_names_one() {
        let mut both = machine(&["eth0 10.0.0.1/24", "eth0 10.0.0.2/24", "eth1 10.0.0.3/24"]);
        assert_eq!(
            text("10.0.0.100/24", &both),
            "several interfaces (eth0, eth1) are in the network of 10.0.0.100/24: name one of them"
        );
        both.named = Some(interface("eth1"));
        let plan = plan("10.0.0.100/24".parse().unwrap(), &both, false).unwrap();
        assert_eq!((plan.interface, plan.is_alone), (&interface("eth1"), false));
    }

    #[test]
    fn named_interface_needs_no_address() {
        let mut usual = machine(&USUAL);
        usual.named = Some(interface("eth1"));
        let plan = plan("10.0.0.100/24".parse().unwrap(), &usual, false).unwrap();
        assert_eq!((plan.interface, plan.is_alone), (&interface("eth1"), true));
    }

    #[test]
    fn address_of_a_killed_process_is_taken_over() {
        let left = machine(&["eth0 10.0.0.1/24", "eth0 10.0.0.100/24 1"]);
        let plan = plan("10.0.0.100/24".parse().unwrap(), &left, false).unwrap();
        assert!(plan.is_there && plan.remove.is_empty());
    }

    #[test]
    fn virtual_mac_gets_an_interface_above_that_of_the_network() {
        let address = "10.0.0.100/24".parse().unwrap();
        let before = machine(&["eth0 10.0.0.1/24", "eth0 10.0.0.100/24 1"]);
        let new = plan(address, &before, true).unwrap();
        let own = new.own.unwrap();
        assert_eq!(own.name, "vmac-0a000064");
        assert_eq!(own.mac, [2, 0x51, 10, 0, 0, 100]);
        assert_eq!((new.interface, new.is_there), (&interface("eth0"), false));
        assert_eq!(new.remove, [&before.present[1]]);

        let mut after = machine(&["eth0 10.0.0.1/24", "eth1 10.0.0.100/24 1"]);
        after.present[1].interface.name = own.name;
        let renewal = plan(address, &after, true).unwrap();
        assert_eq!(
            (renewal.interface, renewal.is_there),
            (&after.present[1].interface, true)
        );
        let usual = machine(&USUAL);
        let ipv6 = plan("fd00::100/64".parse().unwrap(), &usual, true).unwrap();
        assert_eq!(ipv6.own, None);
    }

    #[test]
    fn leftovers_of_another_configuration_go() {
        let left = machine(&["eth0 10.0.0.1/24", "eth0 10.0.0.100/25 1", "eth1 10.0.0.100/24 0"]);
        let plan = plan("10.0.0.100/24".parse().unwrap(), &left, false).unwrap();
        assert!(!plan.is_there);
        assert_eq!(plan.remove, [&left.present[1], &left.present[2]]);
    }

    #[test]
    fn configured_address_is_neither_held_nor_removed() {
        for configured in ["eth1 10.0.0.100/24", "eth1 10.0.0.100/32 600"] {
            let machine = machine(&["eth0 10.0.0.1/24", configured]);
            assert_eq!(
                text("10.0.0.100/24", &machine),
                "10.0.0.100 is configured on eth1: remove it there, since only the leader's machine may have the \
                 virtual IP"
            );
            assert!(left_over(&["10.0.0.100/24".parse().unwrap()], &machine).is_empty());
        }
    }

    #[test]
    fn only_own_addresses_are_left_over() {
        let machine = machine(&["eth0 10.0.0.1/24", "eth0 10.0.0.100/24 1", "eth0 10.0.0.101/24 1"]);
        let left = left_over(&["10.0.0.100/25".parse().unwrap()], &machine);
        assert_eq!(left, [&machine.present[1]]);
    }

    #[test]
    fn long_lists_are_cut() {
        let names = (1..=10).map(|number| number.to_string()).collect::<Vec<_>>();
        assert_eq!(list(names.into_iter()), "1, 2, 3, 4, 5, 6, 7, 8, 2 more");
    }
}
