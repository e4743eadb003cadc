//! The campaign's group on emulated machines: its files, its processes, and what is checked after each round.

mod archive;
mod causes;
mod history;
mod installations;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use operator_api::ServiceKind;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::oracles::{ALIAS, FIRST, Oracles, PASSWORD, PROTECTED, Probes, TIMEOUT};
use super::{Campaign, Deployment, Fault, Hit, Oracle, Outlook, Stage, item};
use crate::archive::TestArchive;
use crate::clock::{DEADLINE, eventually_slowly};
use crate::disk::Disk;
use crate::machines::{Machines, RUN, address};
use crate::process::Process;
use crate::site::verdict_at;
use crate::slow::Throttle;
use crate::wan::WanLink;
use crate::{ServiceClient, Setup, Site};
use archive::Moment;
use history::History;
use installations::Installations;

/// The boot server's HTTP port.
const HTTP_PORT: u16 = 8080;
/// Members need a few seconds to notice a fault.
const VERDICT_LAG_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// The machines: the voters, then one for the edge cache, then a spare one.
pub(super) struct Rack<'a> {
    campaign: &'a Campaign,
    /// Dropped first, because an agent cannot exit while its disk hangs.
    stalls: BTreeMap<usize, Process>,
    throttles: BTreeMap<usize, Throttle>,
    links: BTreeMap<usize, WanLink>,
    history: History,
    disks: Vec<Disk>,
    machines: Machines,
    setup: Setup,
    archive: TestArchive,
    /// The faults that are in force.
    active: Vec<Hit>,
    /// What stands in place of the agent's binary on a machine.
    programs: BTreeMap<usize, Vec<OsString>>,
    /// The machines whose files a fault has spoiled.
    spoiled: BTreeSet<usize>,
    /// The machines whose agents may exit in this round, because a fault has hit them.
    may_exit: BTreeSet<usize>,
    /// The machines whose disks this round has cloned.
    cloned: BTreeSet<usize>,
    /// Counts the edits of all members' files.
    edits: u32,
    may_have_findings: bool,
    /// The member that led when a client port was blocked.
    blocked_leader: Option<usize>,
    installations: Option<Installations>,
    /// The names that [`Self::store`] has written.
    stored: Vec<String>,
    /// The moment that this round's restore goes back to.
    moment: Option<Moment>,
    may_lose_writes: bool,
    round: usize,
}

impl<'a> Rack<'a> {
    pub(super) fn start(campaign: &'a Campaign) -> anyhow::Result<Self> {
        let mut rack = Self::connect(campaign)?;
        rack.setup = rack.setup.clone().archive(&rack.archive);
        let filled = rack.fill().and_then(|()| rack.await_archived());
        filled.inspect_err(|_| eprintln!("{}", rack.logs()))?;
        Ok(rack)
    }

    fn connect(campaign: &'a Campaign) -> anyhow::Result<Self> {
        let service = campaign.service;
        for fault in campaign.rounds.iter().flat_map(|round| &round.faults) {
            ensure!(
                fault.applies(Deployment::Machines, service),
                "{fault:?} does not apply to {service} on machines"
            );
        }
        if let Some(older) = &campaign.older_agent {
            ensure!(older.is_file(), "the older agent {} is missing", older.display());
        }
        if campaign.causes(Fault::WrongClock) {
            crate::program::dynamic_agent()?;
        }
        let archive = TestArchive::directory()?;
        let mut setup = Setup::of(service)
            .members(campaign.members)
            .cache()
            .spares(1)
            .virtual_ip();
        setup = setup.fields(json!({"logLevel": "info,tftp=warn"}));
        if campaign.is_edge_site {
            setup = setup.witness().fields(json!({"timing": "edge"}));
        }
        if campaign.causes(Fault::ClientCable) {
            setup = setup.client_network();
        }
        let machines = setup.connect()?;
        let small = (1..=campaign.members).filter(|_| campaign.causes(Fault::FullDisk));
        Ok(Self {
            campaign,
            stalls: BTreeMap::new(),
            throttles: BTreeMap::new(),
            links: BTreeMap::new(),
            history: History::default(),
            disks: small
                .map(|number| Disk::small(&machines.data(number)))
                .collect::<Result<_, _>>()?,
            machines,
            setup,
            archive,
            active: Vec::new(),
            programs: BTreeMap::new(),
            spoiled: BTreeSet::new(),
            may_exit: BTreeSet::new(),
            cloned: BTreeSet::new(),
            edits: 0,
            may_have_findings: false,
            blocked_leader: None,
            installations: None,
            stored: Vec::new(),
            moment: None,
            may_lose_writes: false,
            round: 0,
        })
    }

    /// Starts the group, and gives it its first data. A boot server gets [`FIRST`] from a source.
    fn fill(&mut self) -> anyhow::Result<()> {
        self.spoiled.extend(self.voters().chain(self.cache()));
        self.repair(None)?;
        self.start_history()?;
        if self.campaign.service == ServiceKind::Tftp {
            self.machines.write(PROTECTED, PASSWORD)?;
            self.machines.await_value(ALIAS, PASSWORD)?;
        } else {
            self.write(FIRST)?;
            self.write(PROTECTED)?;
        }
        Ok(())
    }

    pub(super) fn logs(&self) -> String {
        self.machines.logs()
    }

    fn voters(&self) -> RangeInclusive<usize> {
        1..=self.campaign.members
    }

    /// The members that serve clients.
    fn servers(&self) -> RangeInclusive<usize> {
        1..=self.campaign.members - usize::from(self.campaign.is_edge_site)
    }

    fn cache(&self) -> Option<usize> {
        let has_cache = self.campaign.is_edge_site && self.campaign.service != ServiceKind::Adc;
        has_cache.then_some(self.campaign.members + 1)
    }

    /// The member on which the administrator works: a sound one, and if possible one that no fault has hit. A blocked
    /// link has two ends, and the leader may stay at one of them, so only its own machine is sure to reach it then.
    fn admin(&self) -> usize {
        let sound = self.campaign.quorum(&self.active).sound();
        let is_hit = |number: &usize| self.active.iter().any(|hit| hit.victim == *number);
        let is_cut = self.active.iter().any(|hit| hit.fault == Fault::LinkBlocked);
        let leads = |number| self.machines.status(number).is_ok_and(|status| status.leads());
        self.servers()
            .min_by_key(|number| (is_cut && !leads(*number), !sound.contains(number), is_hit(number)))
            .unwrap_or(1)
    }

    /// A client that may write each [`item`].
    fn client(&self) -> anyhow::Result<ServiceClient> {
        let client = self.machines.at(self.admin()).client()?;
        Ok(client.with_password(self.history.token()))
    }

    fn writer(&self) -> anyhow::Result<ServiceClient> {
        let client = self.client()?;
        Ok(match self.campaign.service {
            ServiceKind::Tftp => client.over_http(HTTP_PORT),
            _ => client,
        })
    }

    /// Writes as the administrator, because neither an edge cache nor a restored group on loopback serves this host's uploads.
    fn write(&self, name: &str) -> anyhow::Result<()> {
        eventually_slowly("a write is acknowledged", DEADLINE, || {
            self.client()?.write(name, PASSWORD)
        })
    }

    /// Writes one more item, which must stay from now on, and returns its name.
    fn store(&mut self) -> anyhow::Result<String> {
        let name = item(self.campaign.service, format!("stored{}", self.stored.len()));
        self.write(&name)?;
        self.stored.push(name.clone());
        Ok(name)
    }

    pub(super) fn probes(&self) -> anyhow::Result<Probes<'static>> {
        let (service, anonymous) = (self.campaign.service, self.machines.client()?.within(TIMEOUT));
        let admins = self.voters().map(|number| self.machines.admin_address(number));
        let admins = admins.collect::<anyhow::Result<Vec<_>>>()?;
        Ok(Probes {
            service,
            reader: anonymous.clone().with_password(self.history.token()),
            writer: self.writer()?.within(TIMEOUT),
            verdict: Box::new(move || Some(verdict_at(&admins))),
            verdict_lag_max: VERDICT_LAG_MAX,
            deadline: DEADLINE,
            hosts: self.campaign.members + 2,
            // A hub lets an unknown name in as a guest. The others' admin ports have no route for most names.
            is_missing_open: service == ServiceKind::Adc,
            intruders: Box::new(move |number| {
                let host = address(number).parse().expect("it is an IPv4 address");
                let at = |port| anonymous.clone().without_quorum().at(SocketAddr::new(host, port));
                let ports = [service.service_port(), service.service_port() + 1];
                match service {
                    ServiceKind::Tftp => vec![
                        (at(ports[0]), PROTECTED.to_owned()),
                        (at(0).over_http(HTTP_PORT), PROTECTED.to_owned()),
                        (
                            at(0).over_http(service.local_admin_port()),
                            format!("v1/files/{PROTECTED}"),
                        ),
                    ],
                    ServiceKind::Kv => ports.map(|port| (at(port), PROTECTED.to_owned())).into(),
                    ServiceKind::Adc => ports.map(|port| (at(port), format!("guest{number}"))).into(),
                    ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
                }
            }),
        })
    }

    /// A machine's configuration. Without `is_whole`, it lacks the access rules and the source.
    fn file(&self, number: usize, is_whole: bool) -> Value {
        let edited = 1000 + self.edits;
        let (options, protection) = match self.campaign.service {
            ServiceKind::Tftp => (
                json!({"sessionsMax": edited, "http": {"listen": format!("0.0.0.0:{HTTP_PORT}")}, "uploads": [{"prefix": "data/", "overwrite": true}]}),
                json!({
                    "usersFile": "/var/lib/quorate/users",
                    "names": [{"pattern": ALIAS, "to": [FIRST]}, {"pattern": PROTECTED, "users": ["phone"]}],
                    "sources": [{"type": "directory", "name": "srv", "directory": "/var/lib/quorate/srv", "member": address(1)}],
                }),
            ),
            // The load closes this store with etcd's users.
            ServiceKind::Kv if self.campaign.clients > 0 => (json!({"connectionsMax": edited}), json!({})),
            ServiceKind::Kv => (
                json!({"connectionsMax": edited}),
                json!({"tokensFile": "/var/lib/quorate/users"}),
            ),
            ServiceKind::Adc => (
                json!({"usersMax": edited, "connectionsPerAddressMax": 0}),
                json!({"registeredOnly": true}),
            ),
            ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
        };
        let setup = self.setup.clone().options(options);
        let mut file = setup
            .options(if is_whole { protection } else { json!({}) })
            .file(number);
        if file.get("continuousBackup").is_some() && Some(number) != self.cache() {
            // `Fault::Restore` uses another archive.
            file["continuousBackup"]["adoptArchive"] = true.into();
        }
        file
    }

    /// Gives a machine all the files that it should have.
    fn install(&self, number: usize) -> anyhow::Result<()> {
        let users = match self.campaign.service {
            ServiceKind::Kv => {
                json!({"tokens": [{"name": "app", "token": PASSWORD, "access": "write"}]}).to_string()
            }
            _ => format!("phone:{PASSWORD}\n"),
        };
        let disk = self.machines.disk(number);
        fs::write(disk.join("users"), users)?;
        fs::copy(self.machines.secret_file()?, disk.join("secret"))?;
        fs::create_dir_all(disk.join("srv"))?;
        fs::write(disk.join(FIRST), PASSWORD)?;
        fs::rename(disk.join(FIRST), disk.join("srv").join(FIRST))?;
        self.machines.configure(number, &self.file(number, true))
    }

    fn kill(&mut self, number: usize) {
        self.stalls.remove(&number);
        self.throttles
            .get(&number)
            .inspect(|throttle| throttle.follow(None));
        // Local reads that are under way during the kill are compared with neither earlier nor later ones.
        self.history.restarts(number);
        self.machines.kill(number);
        self.history.restarts(number);
    }

    fn restart(&mut self, number: usize, flags: &[&str]) -> anyhow::Result<()> {
        self.kill(number);
        // While a member is down, the group may accept its clone. The original then exits as the copy.
        self.may_exit.extend(self.cloned.get(&number));
        if self.active.contains(&Hit {
            fault: Fault::Gone,
            victim: number,
        }) {
            return Ok(());
        }
        let program = match self.programs.get(&number) {
            Some(program) => program.clone(),
            None => vec![crate::program::agent()?.into()],
        };
        if let Some(older) = &self.campaign.older_agent {
            // The upgrade step of the changelog. The older agent would refuse the option.
            self.machines.edit(number, |file| {
                if let Some(http) = file["service"].get_mut("http").and_then(Value::as_object_mut) {
                    http.remove("passwordsNeedTls");
                    http.extend(
                        (program[0] != *older).then(|| ("passwordsNeedTls".to_owned(), false.into())),
                    );
                }
            })?;
        }
        let line = [&RUN[..], &["--secret-file", "/var/lib/quorate/secret"], flags].concat();
        self.machines.start_program(number, &program, &line)?;
        let pid = self.machines.agent(number)?.pid();
        self.throttles
            .get(&number)
            .inspect(|throttle| throttle.follow(Some(pid)));
        Ok(())
    }

    fn image(&self, number: usize) -> PathBuf {
        self.machines.disk(number).join("image")
    }

    /// Fails unless the edge cache, if there is one, gets the last stored item.
    fn check_cache(&self) -> anyhow::Result<()> {
        let (Some(cache), Some(name)) = (self.cache(), self.stored.last()) else {
            return Ok(());
        };
        let client = self
            .machines
            .client_of(cache)?
            .with_password(self.history.token())
            .without_quorum();
        let copied = eventually_slowly("the edge cache has the last write", DEADLINE, || {
            ensure!(client.has(name, PASSWORD)?, "{name} is missing");
            Ok(())
        });
        copied.context(Oracle::Data.failed("at the edge cache"))
    }

    /// Waits until the members that no lasting fault keeps away are a group, and the verdict has no complaint.
    fn await_repaired(&mut self) -> anyhow::Result<()> {
        let (voters, sound) = (self.campaign.members, self.campaign.quorum(&self.active).sound());
        eventually_slowly("the group is repaired", DEADLINE, || {
            self.supervise()?;
            self.machines.leader_among(&sound, voters)?;
            let verdict = self.machines.verdict();
            let is_quiet = self.may_have_findings
                || verdict.findings.iter().all(|found| {
                    ["EvenVoters", "NoBackup", "OpenStore", "OlderCache"].contains(&&*found.reason)
                });
            let is_whole = is_quiet && verdict.failures_tolerated == (voters - 1) / 2;
            ensure!(is_whole || !self.active.is_empty(), "{verdict:?}");
            Ok(())
        })
    }
}

impl Stage for Rack<'_> {
    fn site(&self) -> &dyn Site {
        &self.machines
    }

    fn begin(&mut self, hits: &[Hit], may_lose_writes: bool) -> anyhow::Result<()> {
        self.round += 1;
        self.may_lose_writes = may_lose_writes;
        self.may_exit = self.active.iter().map(|hit| hit.victim).collect();
        self.cloned.clear();
        if may_lose_writes {
            self.check_history()?;
        }
        // A rollback of all disks also takes back a cancellation, and the write below.
        let rolls_back = hits.iter().any(|hit| hit.fault == Fault::RollbackAll);
        let boots = self.campaign.service == ServiceKind::Tftp && !rolls_back;
        self.installations = boots.then(|| Installations::assign(self)).transpose()?;
        self.take_images()?;
        self.installations
            .iter()
            .try_for_each(|installations| installations.cancel(self))?;
        if rolls_back {
            self.write(&item(self.campaign.service, format!("undone{}", self.round)))?;
        } else {
            self.store()?;
        }
        self.await_archived().map(drop)
    }

    fn cause(&mut self, hit: Hit, random: &mut StdRng) -> anyhow::Result<()> {
        self.active.push(hit);
        self.may_exit.insert(hit.victim);
        self.may_have_findings |= hit.fault.leaves_findings();
        self.inflict(hit, random)
            .with_context(|| format!("causing {hit:?}"))?;
        self.installations.iter_mut().try_for_each(Installations::boot)
    }

    /// Restarts the victims that have exited, as systemd would. Any other exit is a crash.
    fn supervise(&mut self) -> anyhow::Result<()> {
        for number in self.voters() {
            if self.machines.agent(number).is_ok_and(|agent| !agent.is_alive())
                && !self.spoiled.contains(&number)
            {
                ensure!(
                    self.may_exit.contains(&number),
                    "member {number} has exited, although no fault hit it"
                );
                self.restart(number, &[])?;
            }
        }
        Ok(())
    }

    fn check_settled(&mut self, hits: &[Hit], oracles: &Oracles<'_>) -> anyhow::Result<()> {
        let outlook = self.campaign.quorum(hits).outlook();
        match hits.last() {
            Some(hit) if hit.fault == Fault::Alone => self.history.await_alone(hit.victim)?,
            Some(hit) if hit.fault == Fault::ClientPortBlocked && self.blocked_leader == Some(hit.victim) => {
                let verdict = self.machines.verdict();
                ensure!(
                    verdict.findings.iter().any(|found| found.reason != "NoBackup"),
                    Oracle::Verdict.failed("it hides the former leader's firewall")
                );
            }
            _ if outlook == Outlook::Serves => self.history.await_progress()?,
            _ => {}
        }
        if outlook == Outlook::Serves && !self.may_lose_writes {
            self.moment = Some(self.note_moment(oracles)?);
            if hits.last().is_some_and(|hit| hit.fault == Fault::OlderCache) {
                self.check_cache()?;
            }
        }
        Ok(())
    }

    fn repair(&mut self, lasting: Option<Hit>) -> anyhow::Result<()> {
        for hit in std::mem::replace(&mut self.active, Vec::from_iter(lasting)) {
            if Some(hit) != lasting {
                self.undo(hit).with_context(|| format!("repairing {hit:?}"))?;
            }
        }
        for number in std::mem::take(&mut self.spoiled) {
            self.kill(number);
            self.install(number)?;
        }
        for number in self.voters().chain(self.cache()) {
            if self.machines.agent(number).is_err() {
                self.restart(number, &[])?;
            }
        }
        self.await_repaired()
    }

    fn check_repaired(&mut self, hits: &[Hit], oracles: &Oracles<'_>) -> anyhow::Result<()> {
        self.start_history()?;
        self.history.await_progress()?;
        self.stored
            .iter()
            .try_for_each(|name| oracles.expect(name, PASSWORD))?;
        self.check_cache()?;
        let moment = self.moment.take().map_or_else(|| self.note_moment(oracles), Ok)?;
        // The next check removes the base backup that this one needs.
        self.check_moment(&moment)?;
        self.check_archive()?;
        let was_restored = hits
            .iter()
            .any(|hit| matches!(hit.fault, Fault::Restore | Fault::Replay));
        self.installations
            .take()
            .map_or(Ok(()), |installations| installations.finish(was_restored))
    }
}
