//! Two machines and a client, in networks that the test makes and that have no way out. Needs root.

use std::ffi::OsString;
use std::fs::Permissions;
use std::io::{BufRead as _, BufReader, ErrorKind, Write as _};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use e2e::clock::now;
use net::address::{Addresses, Reports, Right};
use tokio::sync::{oneshot, watch};

/// Environment variable that makes a copy of this test binary act as a member. It holds the member's virtual IPs, such
/// as `10.0.0.2/24 fd00::2/64`, and may end with an interface, such as ` on eth0`.
const MEMBER: &str = "QUORATE_ADDRESS_MEMBER";

/// Environment variable with the id of the user that a member switches to.
const USER: &str = "QUORATE_ADDRESS_USER";

/// Environment variable that enables virtual MAC addresses.
const VIRTUAL_MAC: &str = "QUORATE_ADDRESS_OWN_HARDWARE";

/// Timeout of every wait.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The group's addresses.
const IPV4: &str = "10.0.0.2/24";
const IPV6: &str = "fd00::2/64";

/// Runs the body of a test in namespaces of its own, beside two machines. What it starts ends with it.
fn isolated(body: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    e2e::namespace::isolate(|| {
        // Named network namespaces are files below /run. Hide those of the host.
        run("mount -t tmpfs none /run")?;
        machines()?;
        body()
    })
}

/// The client is the switch to which both machines are connected.
fn machines() -> anyhow::Result<()> {
    run("ip link add client type bridge mcast_snooping 0")?;
    run("ip address add 10.0.0.1/24 dev client")?;
    run("ip address add fd00::1/64 dev client nodad")?;
    run("ip link set client up")?;
    for (machine, last) in [("first", 11), ("second", 12)] {
        run(&format!("ip netns add {machine}"))?;
        run(&format!(
            "ip link add {machine} type veth peer name eth0 netns {machine}"
        ))?;
        run(&format!("ip link set {machine} master client up"))?;
        run(&format!("ip -n {machine} address add 10.0.0.{last}/24 dev eth0"))?;
        run(&format!(
            "ip -n {machine} address add fd00::{last}/64 dev eth0 nodad"
        ))?;
        run(&format!("ip -n {machine} link set eth0 up"))?;
    }
    Ok(())
}

/// Runs a command to its successful end and returns what it printed.
fn run(words: &str) -> anyhow::Result<String> {
    let mut words = words.split(' ');
    let mut command = Command::new(words.next().unwrap_or_default());
    let output = command
        .args(words)
        .output()
        .with_context(|| format!("running {command:?}"))?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {error}");
    Ok(String::from_utf8(output.stdout)?)
}

/// Polls until `probe` returns a value.
fn eventually<T>(what: &str, mut probe: impl FnMut() -> anyhow::Result<Option<T>>) -> anyhow::Result<T> {
    e2e::clock::eventually(what, TIMEOUT, || probe().transpose().context("not yet"))?
}

/// A member process on one of the machines. It is killed on drop.
struct Member {
    machine: &'static str,
    process: Child,
    orders: ChildStdin,
    lines: Receiver<String>,
}

impl Member {
    fn start(machine: &'static str, addresses: &str) -> anyhow::Result<Self> {
        Self::start_with(machine, addresses, &[])
    }

    /// `wrapper` is a command that runs the member.
    fn start_with(machine: &'static str, addresses: &str, wrapper: &[&str]) -> anyhow::Result<Self> {
        Self::start_program(&std::env::current_exe()?, machine, addresses, wrapper)
    }

    /// `program` is this test binary, or a copy of it.
    fn start_program(
        program: &Path,
        machine: &'static str,
        addresses: &str,
        wrapper: &[&str],
    ) -> anyhow::Result<Self> {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", machine]).args(wrapper);
        command.arg(program);
        command.args(["--exact", "member", "--nocapture", "--test-threads=1"]);
        command
            .env(MEMBER, addresses)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        let mut process = command.spawn().context("starting a member")?;
        let orders = process.stdin.take().context("it has an input")?;
        let output = BufReader::new(process.stdout.take().context("it has an output")?);
        let (tell, lines) = mpsc::channel();
        // The thread ends when the member closes its output.
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                eprintln!("{machine}: {line}");
                if tell.send(line).is_err() {
                    break;
                }
            }
        });
        Ok(Self {
            machine,
            process,
            orders,
            lines,
        })
    }

    fn order(&mut self, what: &str) -> anyhow::Result<()> {
        writeln!(self.orders, "{what}").with_context(|| format!("telling {} to {what}", self.machine))
    }

    /// Waits until the member prints a line with these words, and returns that line. Fails if it logs a warning first.
    fn says(&self, words: &str) -> anyhow::Result<String> {
        let deadline = now() + TIMEOUT;
        loop {
            let line = self.lines.recv_timeout(deadline.saturating_duration_since(now()));
            let line = line.with_context(|| format!("{} did not say: {words}", self.machine))?;
            if line.contains(words) {
                return Ok(line);
            }
            ensure!(
                !line.contains(" WARN "),
                "{} did not say {words}, but {line}",
                self.machine
            );
        }
    }

    fn signal(&self, name: &str) -> anyhow::Result<()> {
        run(&format!("kill -{name} {}", self.process.id())).map(drop)
    }

    /// Stops the member gracefully, and waits for it to exit.
    fn stop(mut self) -> anyhow::Result<()> {
        self.order("stop")?;
        let status = self.process.wait()?;
        ensure!(status.success(), "{} ended with {status}", self.machine);
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Not a test: the entry point of the member processes that the tests start.
#[test]
fn member() -> anyhow::Result<()> {
    let Some(addresses) = std::env::var_os(MEMBER).map(OsString::into_string) else {
        return Ok(());
    };
    if let Some(user) = std::env::var_os(USER) {
        let user = user.into_string().ok().context("a user's id is text")?;
        net::address::drop_root(user.parse()?)?;
        println!("runs as {}", rustix::process::getuid().as_raw());
    }
    tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(std::io::stdout)
        .init();
    let addresses = addresses.map_err(|_| anyhow::anyhow!("addresses are text"))?;
    let (addresses, interface) = match addresses.split_once(" on ") {
        Some((addresses, interface)) => (addresses, Some(interface.to_owned())),
        None => (addresses.as_str(), None),
    };
    let networks: Result<Vec<_>, _> = addresses.split(' ').map(str::parse).collect();
    let addresses = Addresses::try_new(networks?, interface)?;
    let addresses = addresses.with_own_hardware(std::env::var_os(VIRTUAL_MAC).is_some());
    match net::address::check(&addresses) {
        Ok(()) => println!("checked: all is well"),
        Err(obstacle) => println!("checked: {obstacle}"),
    }
    let right = Arc::new(parking_lot::Mutex::new(Right::None));
    let (leads, led) = watch::channel(None);
    let (held, holds) = watch::channel(Vec::new());
    let (alarm, alarms) = watch::channel(None);
    let (stop, stopped) = oneshot::channel::<()>();
    let lease = Arc::clone(&right);
    std::thread::spawn(move || {
        for (term, order) in (1..).zip(std::io::stdin().lines().map_while(Result::ok)) {
            if order == "stop" {
                break;
            }
            *right.lock() = match order.as_str() {
                "lead" => Right::Valid,
                "lapse" => Right::Lapsed,
                _ => Right::None,
            };
            leads.send_replace((order != "follow" && order != "lapse").then_some(term));
        }
        drop(stop);
        // Keep the sender alive, because dropping it would stop the member.
        std::thread::park();
        drop(leads);
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let until = async { drop(stopped.await) };
        let asked = AtomicUsize::new(1);
        let right = move || {
            let times = asked.fetch_add(1, Ordering::Relaxed);
            if times.is_multiple_of(10) {
                println!("asked {times} times");
            }
            *lease.lock()
        };
        let follows = net::address::follow(
            watch::channel(addresses).1,
            led,
            right,
            Reports { held, alarm },
            until,
        );
        tokio::join!(follows, print("holds", holds), print("alarm", alarms));
    });
    Ok(())
}

/// Prints each new value of a member's report.
async fn print<T: std::fmt::Debug>(name: &str, mut report: watch::Receiver<T>) {
    while report.changed().await.is_ok() {
        let line = format!("{name} {:?}\n", *report.borrow_and_update());
        std::io::stdout().write_all(line.as_bytes()).ok();
    }
}

/// Returns the line that `ip` prints for the virtual IP on this machine, if the machine has it.
fn on(machine: &str, network: &str) -> anyhow::Result<Option<String>> {
    let address = network.split('/').next().unwrap_or_default();
    let found = run(&format!("ip -n {machine} -o address show to {address}"))?;
    Ok((!found.is_empty()).then_some(found))
}

fn gone(machine: &str, network: &str) -> anyhow::Result<()> {
    eventually(&format!("{machine} loses {network}"), || {
        Ok(on(machine, network)?.is_none().then_some(()))
    })
}

/// Checks that a machine with this address responds to the client. "Connection refused" counts as a response.
fn answers(network: &str) -> anyhow::Result<()> {
    let address: IpAddr = network.split('/').next().unwrap_or_default().parse()?;
    eventually(&format!("{address} answers"), || {
        let tried = TcpStream::connect_timeout(&SocketAddr::new(address, 9), Duration::from_millis(200));
        Ok(tried
            .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
            .then_some(()))
    })
}

/// The word after `key`.
fn word_after(text: &str, key: &str) -> Option<String> {
    let mut words = text.split_whitespace().skip_while(|word| *word != key);
    words.nth(1).map(str::to_owned)
}

/// Waits until the client sends packets for this address to this machine.
fn client_believes(network: &str, machine: &str) -> anyhow::Result<()> {
    let address = network.split('/').next().unwrap_or_default();
    let mac = word_after(&run(&format!("ip -n {machine} -o link show eth0"))?, "link/ether");
    ensure!(mac.is_some(), "{machine} has no MAC address");
    eventually(&format!("the client takes {machine} for {address}"), || {
        let neighbour = run(&format!("ip neighbour show {address}"))?;
        Ok((word_after(&neighbour, "lladdr") == mac).then_some(()))
    })
}

#[test]
fn address_moves_with_leadership_and_neighbours_hear_of_it() -> anyhow::Result<()> {
    isolated(|| {
        let both = format!("{IPV4} {IPV6}");
        let mut first = Member::start("first", &both)?;
        let mut second = Member::start("second", &both)?;
        for member in [&first, &second] {
            member.says("checked: all is well")?;
        }
        first.order("lead")?;
        first.says(&format!("holds [{IPV4}, {IPV6}]"))?;
        for network in [IPV4, IPV6] {
            answers(network)?;
            client_believes(network, "first")?;
            ensure!(on("second", network)?.is_none());
        }
        first.order("follow")?;
        first.says("holds []")?;
        for network in [IPV4, IPV6] {
            ensure!(
                on("first", network)?.is_none(),
                "it is removed before it is said to be"
            );
        }
        // From here on the client sends nothing to the address, so only announcements can change its mind.
        second.order("lead")?;
        for network in [IPV4, IPV6] {
            client_believes(network, "second")?;
        }
        second.stop()?;
        for network in [IPV4, IPV6] {
            ensure!(on("second", network)?.is_none(), "a member that stops removes it");
        }
        Ok(())
    })
}

/// GRUB resolves the server's MAC address once, and not again before the download ends.
#[test]
fn virtual_mac_moves_with_the_address() -> anyhow::Result<()> {
    isolated(|| {
        let own = format!("{VIRTUAL_MAC}=yes");
        let mut first = Member::start_with("first", IPV4, &["env", &own])?;
        let mut second = Member::start_with("second", IPV4, &["env", &own])?;
        first.order("lead")?;
        first.says("holds [10")?;
        answers(IPV4)?;
        let mac = |address: &str| -> anyhow::Result<_> {
            Ok(word_after(
                &run(&format!("ip neighbour show {address}"))?,
                "lladdr",
            ))
        };
        ensure!(mac("10.0.0.2")?.as_deref() == Some("02:51:0a:00:00:02"));
        // From here on the client ignores ARP updates.
        run("ip neighbour replace 10.0.0.2 lladdr 02:51:0a:00:00:02 dev client nud permanent")?;
        first.order("follow")?;
        first.says("holds []")?;
        second.order("lead")?;
        answers(IPV4)?;
        // The machine's own address keeps its physical MAC address.
        answers("10.0.0.12/24")?;
        client_believes("10.0.0.12/24", "second")?;
        second.signal("KILL")?;
        let mut next = Member::start("second", IPV4)?;
        next.order("lead")?;
        next.says("holds [10")?;
        next.stop()?;
        for machine in ["first", "second"] {
            let links = run(&format!("ip -n {machine} -o link show"))?;
            ensure!(!links.contains("vmac"), "{links}");
        }
        Ok(())
    })
}

/// Another member may have led in between, and neighbours may have cached its MAC address.
#[test]
fn address_is_announced_again_in_each_term() -> anyhow::Result<()> {
    isolated(|| {
        let mut first = Member::start("first", IPV4)?;
        for _ in 0..3 {
            // Each order starts a new term.
            first.order("lead")?;
            first.says("this machine acquired a virtual IP")?;
        }
        Ok(())
    })
}

#[test]
fn machine_connects_to_others_from_its_own_address() -> anyhow::Result<()> {
    isolated(|| {
        let mut first = Member::start("first", &format!("{IPV4} {IPV6}"))?;
        first.order("lead")?;
        first.says("holds [10")?;
        for (client, own) in [("10.0.0.1", "10.0.0.11"), ("fd00::1", "fd00::11")] {
            let route = run(&format!("ip -n first route get {client}"))?;
            ensure!(word_after(&route, "src").as_deref() == Some(own), "{route}");
        }
        Ok(())
    })
}

#[test]
fn renewals_keep_the_address_and_the_route_of_its_network() -> anyhow::Result<()> {
    isolated(|| {
        // Use an address with a TTL, as from a router. Linux gives a subnet's route the TTL of the newest address in
        // it.
        run("ip -n first address del fd00::11/64 dev eth0")?;
        run("ip -n first address add fd00::11/64 dev eth0 nodad valid_lft 3600 preferred_lft 3600")?;
        let mut first = Member::start("first", &format!("{IPV4} {IPV6}"))?;
        first.order("lead")?;
        // The member checks its lease five times per renewal of two addresses, and warns if an address expired
        // meanwhile.
        first.says("asked 50 times")?;
        first.stop()?;
        let routes = run("ip -n first -6 route show fd00::/64")?;
        let expires = word_after(&routes, "expires").context("the route has a lifetime")?;
        ensure!(expires.trim_end_matches("sec").parse::<i32>()? > 60, "{routes}");
        Ok(())
    })
}

#[test]
fn named_interface_gets_an_address_of_another_network() -> anyhow::Result<()> {
    isolated(|| {
        run("ip address add 192.168.0.1/24 dev client")?;
        run("ip address add fd01::1/64 dev client nodad")?;
        let mut first = Member::start("first", "192.168.0.2/24 fd01::2/64 on eth0")?;
        first.says("checked: all is well")?;
        first.order("lead")?;
        answers("192.168.0.2/24")?;
        answers("fd01::2/64")
    })
}

#[test]
fn own_address_that_came_after_the_virtual_ip_outlasts_it() -> anyhow::Result<()> {
    isolated(|| {
        for interface in ["all", "eth0"] {
            run(&format!(
                "ip netns exec first sysctl -w net.ipv4.conf.{interface}.promote_secondaries=0"
            ))?;
        }
        run("ip -n first -4 address flush dev eth0")?;
        let mut first = Member::start("first", &format!("{IPV4} on eth0"))?;
        first.order("lead")?;
        answers(IPV4)?;
        run("ip -n first address add 10.0.0.11/24 dev eth0")?;
        first.stop()?;
        gone("first", IPV4)?;
        ensure!(on("first", "10.0.0.11/24")?.is_some());
        Ok(())
    })
}

#[test]
fn address_outlasts_a_lapse_of_the_lease_until_it_expires() -> anyhow::Result<()> {
    isolated(|| {
        let mut first = Member::start("first", IPV4)?;
        let ordered = now();
        first.order("lead")?;
        first.says("holds [10")?;
        first.order("lapse")?;
        first.says("this machine released a virtual IP")?;
        // It was renewed after the first order, and lasts a second.
        ensure!(
            ordered.elapsed() >= Duration::from_secs(1),
            "{:?}",
            ordered.elapsed()
        );
        ensure!(on("first", IPV4)?.is_none());
        Ok(())
    })
}

#[test]
fn address_expires_when_its_process_stalls() -> anyhow::Result<()> {
    isolated(|| {
        let mut first = Member::start("first", &format!("{IPV4} {IPV6}"))?;
        first.order("lead")?;
        first.says("holds [10")?;
        first.signal("STOP")?;
        let stopped = now();
        for network in [IPV4, IPV6] {
            gone("first", network)?;
            println!(
                "{network} is gone {:?} after the process stopped",
                stopped.elapsed()
            );
        }
        first.signal("CONT")?;
        first.says("added a virtual IP again")?;
        answers(IPV4)
    })
}

#[test]
fn address_of_a_killed_process_is_taken_over_by_the_next_one() -> anyhow::Result<()> {
    isolated(|| {
        let mut killed = Member::start("first", IPV4)?;
        killed.order("lead")?;
        killed.says("holds [10")?;
        killed.signal("KILL")?;
        let mut next = Member::start("first", IPV4)?;
        next.says("checked: all is well")?;
        next.order("lead")?;
        next.says("holds [10")?;
        answers(IPV4)
    })
}

/// UEFI clients abort on ICMP "port unreachable", although the next leader is about to respond.
#[test]
fn killed_process_leaves_no_closed_port() -> anyhow::Result<()> {
    isolated(|| {
        let mut first = Member::start("first", &format!("{IPV4} {IPV6}"))?;
        first.order("lead")?;
        first.says("holds [10")?;
        first.signal("KILL")?;
        for (group, own) in [("10.0.0.2", "10.0.0.11"), ("fd00::2", "fd00::11")] {
            let ask = |address: &str| -> anyhow::Result<_> {
                let any = if address.contains(':') {
                    "[::]:0"
                } else {
                    "0.0.0.0:0"
                };
                let socket = UdpSocket::bind(any)?;
                socket.connect((address, 9))?;
                socket.send(b"?")?;
                Ok(socket)
            };
            let (group, own) = (ask(group)?, ask(own)?);
            own.set_read_timeout(Some(TIMEOUT))?;
            let refused = own.recv(&mut [0]).map_err(|error| error.kind());
            ensure!(refused == Err(ErrorKind::ConnectionRefused), "{refused:?}");
            // An ICMP error for the first packet would have arrived by now.
            group.set_nonblocking(true)?;
            let silence = group.recv(&mut [0]).map_err(|error| error.kind());
            ensure!(silence == Err(ErrorKind::WouldBlock), "{silence:?}");
        }
        let next = Member::start("first", IPV4)?;
        next.says("checked")?;
        eventually("the next process takes the rule away", || {
            let rules = run("ip -n first rule")?;
            Ok((!rules.contains("blackhole")).then_some(()))
        })
    })
}

/// As in a pod, only a process that starts as root gets capabilities.
#[test]
fn member_that_gave_up_root_holds_addresses() -> anyhow::Result<()> {
    isolated(|| {
        // Other users may be unable to read the build directory.
        let place = tempfile::tempdir()?;
        std::fs::set_permissions(place.path(), Permissions::from_mode(0o755))?;
        let copy = place.path().join("member");
        std::fs::copy(std::env::current_exe()?, &copy)?;
        let user = format!("{USER}=65532");
        let few = "-all,+setuid,+net_admin,+net_raw";
        let wrapper = [
            "env",
            &user,
            "setpriv",
            "--no-new-privs",
            "--inh-caps=-all",
            "--bounding-set",
            few,
        ];
        let mut first = Member::start_program(&copy, "first", &format!("{IPV4} {IPV6}"), &wrapper)?;
        first.says("runs as 65532")?;
        first.says("checked: all is well")?;
        first.order("lead")?;
        first.says("holds [10")?;
        answers(IPV4)
    })
}

#[test]
fn duplicate_address_raises_an_alarm_until_it_is_gone() -> anyhow::Result<()> {
    isolated(|| {
        // A second interface of the leader's machine responds for its addresses, too. That is no duplicate.
        run("ip link add extra type veth peer name eth1 netns first")?;
        run("ip link set extra master client up")?;
        run("ip -n first link set eth1 up")?;
        run(&format!("ip -n second address add {IPV4} dev eth0"))?;
        run(&format!("ip -n second address add {IPV6} dev eth0 nodad"))?;
        let mac = word_after(&run("ip -n second -o link show eth0")?, "link/ether").context("it has one")?;
        let mut first = Member::start("first", &format!("{IPV4} {IPV6}"))?;
        first.order("lead")?;
        first.says(&format!("holds [{IPV4}, {IPV6}]"))?;
        let alarm = first.says(&format!("{mac} also has the virtual IP fd00::2"))?;
        ensure!(
            alarm.contains(&format!("{mac} also has the virtual IP 10.0.0.2")),
            "{alarm}"
        );
        for network in [IPV4, IPV6] {
            run(&format!("ip -n second address del {network} dev eth0"))?;
        }
        first.says("alarm None").map(drop)
    })
}

#[test]
fn address_that_a_person_configured_stays() -> anyhow::Result<()> {
    isolated(|| {
        let mut first = Member::start("first", IPV4)?;
        first.order("lead")?;
        first.says("holds [10")?;
        // An administrator makes the address permanent while the member holds it.
        run("ip -n first address replace 10.0.0.2/24 dev eth0")?;
        first.says("10.0.0.2 is configured on eth0: remove it there")?;
        first.stop()?;
        let kept = on("first", IPV4)?;
        ensure!(kept.is_some_and(|kept| kept.contains("valid_lft forever")));
        Member::start("first", IPV4)?.says("checked: 10.0.0.2 is configured on eth0")?;
        Ok(())
    })
}

#[test]
fn errors_say_what_to_do_and_do_not_last() -> anyhow::Result<()> {
    isolated(|| {
        for (capability, name) in [("-net_admin", "CAP_NET_ADMIN"), ("-net_raw", "CAP_NET_RAW")] {
            let without = ["setpriv", "--bounding-set", capability, "--inh-caps", capability];
            for network in [IPV4, IPV6] {
                let checked = Member::start_with("first", network, &without)?.says("checked")?;
                ensure!(checked.contains(name), "{checked}");
            }
        }
        let mut first = Member::start("first", "192.168.0.2/24")?;
        first.says("Its networks are 10.0.0.0/24 on eth0")?;
        first.order("lead")?;
        first.says("this machine has no address in the network of 192.168.0.2/24")?;
        first.says("the leader cannot take its virtual IP")?;
        run("ip -n first address add 192.168.0.1/24 dev eth0")?;
        first.says("holds [192.168.0.2/24]")?;
        Ok(())
    })
}
