//! `quorate-agent status`: prints the status of each member of the selected groups.

mod backups;
pub mod selection;
mod verdicts;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use admin_client::{AdminClient, ClientError};
use anyhow::Context as _;
use base::printable;
use futures::future::join_all;
use member::group::{self, GroupDescription, MemberAddress};
use operator_api::admin::{ListedCache, Phi, Role};
use operator_api::verdict::{Finding, GroupHealth, Verdict};
use operator_api::{MemberStatus, ServiceKind};
use serde::Serialize;

use crate::target::Target;
use crate::{output, table};

/// The arguments of `quorate-agent status`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Print one line of JSON.
    #[arg(long)]
    json: bool,
    /// For monitoring: exit with 0 only if every group is healthy, with 4 if one is degraded, and with 3 if one is down.
    #[arg(long)]
    check: bool,
    /// First let each group commit a write that changes nothing, and exit with 3 if one cannot. An idle group writes none by itself.
    #[arg(long)]
    probe: bool,
    #[command(flatten)]
    target: Target,
}

/// The output of `--json`.
#[derive(Debug, Serialize)]
struct Listing<'a> {
    members: Vec<ListedMember<'a>>,
    /// The verdict of each service's group.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    verdicts: BTreeMap<ServiceKind, Verdict>,
    #[serde(flatten)]
    backups: backups::Backups,
}

/// A member's status without the details, except for its build.
#[derive(Debug, Serialize)]
struct ListedMember<'a> {
    #[serde(flatten)]
    status: MemberStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    commit: Option<&'a str>,
}

impl<'a> Listing<'a> {
    fn new(members: &'a [MemberStatus]) -> Self {
        let members = members.iter().map(|member| {
            let detail = member.detail.as_ref();
            ListedMember {
                status: MemberStatus {
                    detail: None,
                    ..member.clone()
                },
                version: detail.map(|detail| detail.version.as_str()),
                commit: detail.and_then(|detail| detail.commit.as_deref()),
            }
        });
        Self {
            members: members.collect(),
            verdicts: BTreeMap::new(),
            backups: backups::Backups::default(),
        }
    }
}

/// Prints the status of every member, and each group's verdict. The exit code is 1 if no member responds, and 3 if a group
/// is down.
pub async fn run(args: Args) -> anyhow::Result<ExitCode> {
    let (mut members, mut caches, mut notes) = (Vec::new(), Vec::new(), String::new());
    let mut first_dir = None;
    let unproven = if args.probe {
        probe(&args.target).await?
    } else {
        None
    };
    for (dir, group) in selection::statuses(&args.target, args.target.service).await? {
        let (rows, warnings) = self::caches(&group);
        let own_cache = || group.iter().filter(|row| row.role == Role::Cache);
        notes += &(alarms(own_cache()) + &without_room(own_cache()) + &warnings);
        notes.extend(dir.as_deref().map(set_aside));
        first_dir = first_dir.or(dir);
        members.extend(group);
        caches.extend(rows);
    }
    let (is_running, verdicts) = (
        members.iter().any(|member| member.pid.is_some()),
        verdicts::of_groups(&members),
    );
    let backups = backups::of_groups(&members, args.target.admin()).await;
    notes += &backups::render(&backups);
    let healths = verdicts.values().map(|verdict| verdict.health);
    // The alarm of an edge cache on this machine counts too, because its group's verdict may be out of reach.
    let own_caches = members.iter().filter(|row| row.role == Role::Cache);
    let cache_alarms = own_caches.filter_map(Finding::alarm_of);
    let worst = healths
        .chain(cache_alarms.map(|alarm| alarm.effect()))
        .chain(unproven)
        .max();
    let members = [members, caches].concat();
    let text = if args.json {
        let listing = Listing {
            verdicts,
            backups,
            ..Listing::new(&members)
        };
        format!("{}\n", serde_json::to_string(&listing)?)
    } else {
        render(&members)
            + &builds(&members)
            + &service_lines(&members)
            + &verdicts::render(&verdicts)
            + &notes
    };
    output::stdout().write_all(text.as_bytes())?;
    if is_running {
        return Ok(ExitCode::from(exit_code(
            args.json && !args.probe,
            args.check,
            worst,
        )));
    }
    let dir = group::resolve_dir(first_dir.as_deref())?;
    // Only a member's own data directory has a lock file at its top.
    let is_machine = dir.starts_with(group::MACHINE_DIR) || dir.join("agent.lock").exists();
    let start = if is_machine {
        "start its agents".to_owned()
    } else {
        format!("start it with `quorate-agent local --dir {}`", dir.display())
    };
    writeln!(
        output::stderr(),
        "quorate-agent: no member of the group in {} responds; {start}",
        dir.display()
    )?;
    Ok(ExitCode::FAILURE)
}

/// Asks each selected group to commit a probe. Returns [`GroupHealth::Down`] if one does not, and says why.
async fn probe(target: &Target) -> anyhow::Result<Option<GroupHealth>> {
    let mut health = None;
    for (dir, group) in selection::statuses(target, target.service).await? {
        let Some(service) = group.first().map(|row| row.service) else {
            continue;
        };
        let target = dir.into_iter().fold(target.clone(), Target::in_dir);
        let ask = |client: AdminClient, _| async move {
            match client.probe().await {
                // A refused token, or an older leader, says nothing about the group's disks.
                Err(refusal @ ClientError::Refused { status, .. })
                    if matches!(status.as_u16(), 401 | 403 | 404) =>
                {
                    Ok(Err(refusal))
                }
                probed => probed.map(Ok),
            }
        };
        match target.leader(service)?.ask(ask).await {
            Ok(asked) => asked.with_context(|| {
                format!("the {service} group's leader does not take the request for a probe")
            })?,
            Err(error) => {
                writeln!(
                    output::stderr(),
                    "quorate-agent: the probe of the {service} group failed: {error:#}"
                )?;
                health = Some(GroupHealth::Down);
            }
        }
    }
    Ok(health)
}

/// The exit code if a member responds. `worst` is the worst health of any group.
const fn exit_code(json: bool, check: bool, worst: Option<GroupHealth>) -> u8 {
    match worst {
        // With `--json` alone, the caller evaluates the verdicts itself.
        Some(GroupHealth::Down) if check || !json => EXIT_DOWN,
        Some(GroupHealth::Degraded) if check => EXIT_DEGRADED,
        _ => 0,
    }
}

/// The exit code when a group is down. 2 is taken by usage errors.
const EXIT_DOWN: u8 = 3;
/// The exit code of `--check` when a group is degraded.
const EXIT_DEGRADED: u8 = 4;

/// Returns a line for each of these edge caches whose budget is too small for some files.
fn without_room<'a>(caches: impl Iterator<Item = &'a MemberStatus>) -> String {
    let lines = caches.filter_map(|cache| {
        let files = cache.detail.as_ref()?.service_detail["filesWithoutRoom"].as_u64();
        let files = files.filter(|files| *files > 0)?;
        Some(format!(
            "the edge cache {} has no room for {files} of its files: raise its budget\n",
            cache.name
        ))
    });
    lines.collect()
}

/// Returns a warning if `dir` still holds data of a group that disaster recovery has replaced.
fn set_aside(dir: &Path) -> String {
    let kept = dir.join(replication::SET_ASIDE_DIR);
    if !kept.read_dir().is_ok_and(|mut groups| groups.next().is_some()) {
        return String::new();
    }
    format!(
        "{} holds this machine's data from before a disaster recovery, perhaps with writes that the group lacks\n",
        kept.display()
    )
}

/// Returns a line for each member's alarm, and for each connectivity problem between members.
pub fn alarms<'a>(members: impl IntoIterator<Item = &'a MemberStatus>) -> String {
    let mut lines = Vec::new();
    let mut troubles = BTreeSet::new();
    for member in members {
        let Some(detail) = &member.detail else { continue };
        lines.extend(Finding::alarm_of(member).map(|alarm| format!("{alarm}\n")));
        // Several members usually report the same problem, so deduplicate.
        troubles.extend(
            detail
                .neighbours
                .iter()
                .flat_map(|neighbours| &neighbours.troubles),
        );
    }
    lines.extend(troubles.iter().map(|trouble| format!("{trouble}\n")));
    lines.concat()
}

/// Returns a table row for each edge cache that the members list, and a warning for each cache that lags or has stopped
/// polling. If several members list the same cache, the most recent report is used.
fn caches(members: &[MemberStatus]) -> (Vec<MemberStatus>, String) {
    let mut listed: BTreeMap<&str, (&MemberStatus, &ListedCache)> = BTreeMap::new();
    for member in members {
        let neighbours = member.detail.iter().flat_map(|detail| &detail.neighbours);
        for cache in neighbours.flat_map(|neighbours| &neighbours.caches) {
            let known = listed.entry(&cache.name).or_insert((member, cache));
            if cache.silent_ms < known.1.silent_ms {
                *known = (member, cache);
            }
        }
    }
    // On an edge cache's own machine, the cache already has a row from its own status.
    let has_answered = |name: &str| {
        members
            .iter()
            .any(|row| row.role == Role::Cache && row.name == name)
    };
    let rows = listed.values().filter(|(_, cache)| !has_answered(&cache.name));
    let rows = rows.map(|(member, cache)| MemberStatus {
        role: Role::Cache,
        ..down(&MemberAddress {
            service: member.service,
            name: cache.name.clone(),
            admin_address: cache.admin_address.clone(),
            client_address: cache.client_address.clone(),
        })
    });
    let warnings = listed.values().filter_map(|(_, cache)| {
        let ListedCache {
            name, lacks_bytes, ..
        } = cache;
        match (cache.silent_ms / 1000, lacks_bytes) {
            (seconds @ CACHE_IDLE_SECONDS.., _) => Some(format!(
                "the edge cache {name} has not polled for {seconds} s: its WAN link may be down, or its secret outdated\n"
            )),
            (_, 0) => None,
            _ => Some(format!(
                "the edge cache {name} has yet to fetch {} KiB\n",
                lacks_bytes.div_ceil(1024)
            )),
        }
    });
    (rows.collect(), warnings.collect())
}

/// An edge cache polls its group at least once a minute.
const CACHE_IDLE_SECONDS: u64 = 60;

/// Returns a line for each build that members run. If there are several, each line names its members.
fn builds(members: &[MemberStatus]) -> String {
    let mut builds: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for member in members {
        let Some(detail) = &member.detail else { continue };
        let build = match &detail.commit {
            Some(commit) => format!("version {} (commit {commit})", detail.version),
            None => format!("version {}", detail.version),
        };
        builds.entry(build).or_default().push(&member.name);
    }
    let lines = builds.iter().map(|(build, names)| match builds.len() {
        1 => build.clone(),
        _ => format!("{build}: {}", names.join(", ")),
    });
    lines.map(|line| format!("{}\n", printable(&line))).collect()
}

/// Requests every member's status concurrently. Members that do not respond are listed without a process id.
pub(crate) async fn ask(group: &GroupDescription) -> anyhow::Result<Vec<MemberStatus>> {
    let client = AdminClient::new("", None);
    let answers = join_all(group.members.iter().map(|member| {
        let client = client.at(&member.admin_address);
        async move { client.status().await.ok() }
    }))
    .await;
    Ok(listing(&group.members, answers))
}

/// Builds one status row for each member in `group.json`, in that order, including members that did not respond.
fn listing(members: &[MemberAddress], answers: Vec<Option<MemberStatus>>) -> Vec<MemberStatus> {
    // Another process may have taken the port of a member that is down.
    let is_own = |member: &MemberAddress, status: &MemberStatus| {
        status.name == member.name && status.service == member.service
    };
    let mut rows: Vec<MemberStatus> = members
        .iter()
        .zip(answers)
        .map(|(member, answer)| match answer {
            Some(status) if is_own(member, &status) => status,
            _ => down(member),
        })
        .collect();
    // The other members know the node id of a member that is down.
    let known: Vec<_> = rows
        .iter()
        .filter_map(|row| Some((row.service, row.term, row.detail.as_ref()?.members.clone())))
        .collect();
    for row in rows.iter_mut().filter(|row| row.pid.is_none()) {
        let newest = known
            .iter()
            .filter(|(service, ..)| *service == row.service)
            .max_by_key(|(_, term, _)| *term);
        row.node_id = newest.and_then(|(.., members)| {
            // A member that lost its disk rejoins with a new id, so the highest id is the current one.
            members
                .iter()
                .filter(|member| member.name == row.name)
                .map(|member| member.node_id)
                .max()
        });
    }
    rows
}

/// The row of a member that does not respond.
fn down(member: &MemberAddress) -> MemberStatus {
    MemberStatus {
        service: member.service,
        name: member.name.clone(),
        node_id: None,
        pid: None,
        role: Role::default(),
        term: 0,
        commit_index: 0,
        applied_index: 0,
        client_address: member.client_address.clone(),
        admin_address: member.admin_address.clone(),
        detail: None,
    }
}

/// The highest phi that the table shows. Phi grows without bound while a member is down.
const PHI_SHOWN_MAX: f64 = 99.0;

/// What the services say about their members. Equal lines appear once.
fn service_lines(members: &[MemberStatus]) -> String {
    let lines = members.iter().filter_map(|member| {
        let service = member::service::agent().service(member.service).ok()?;
        service.status_line(&member.detail.as_ref()?.service_detail)
    });
    BTreeSet::from_iter(lines)
        .iter()
        .map(|line| format!("{}\n", printable(line)))
        .collect()
}

/// The leader's failure-detector value (phi) for this member; `None` if no leader reports one.
fn suspicion(members: &[MemberStatus], member: &MemberStatus) -> Option<Phi> {
    let others = members
        .iter()
        .filter(|other| other.service == member.service && other.name != member.name);
    let leader = others
        .filter(|other| other.leads())
        .max_by_key(|other| other.term)?;
    let neighbours = leader.detail.as_ref()?.neighbours.as_ref()?;
    let mut seen = neighbours.members.iter();
    seen.find(|seen| seen.name == member.name).map(|seen| seen.phi)
}

fn is_witness(member: &MemberStatus) -> bool {
    member.detail.as_ref().is_some_and(|detail| detail.witness)
}

/// The table's column ROLE.
fn role(member: &MemberStatus) -> String {
    match member.role {
        Role::Follower if is_witness(member) => "witness".to_owned(),
        role if member.pid.is_some() || role == Role::Cache => role.to_string(),
        _ => "down".to_owned(),
    }
}

/// Renders the status table, which `local` also shows. It has a PHI column if the statuses include the leader's
/// details.
pub fn render(members: &[MemberStatus]) -> String {
    let dash = || "-".to_owned();
    let has_phi = members.iter().any(|member| suspicion(members, member).is_some());
    let phi = |member| match suspicion(members, member) {
        Some(phi) if f64::from(phi) > PHI_SHOWN_MAX => format!(">{PHI_SHOWN_MAX}"),
        Some(phi) => phi.to_string(),
        None if has_phi => dash(),
        None => String::new(),
    };
    let rows: Vec<_> = members
        .iter()
        .map(|member| {
            let is_cache = member.role == Role::Cache;
            // An edge cache's Raft term and log indexes are unrelated to the group's, so they are not shown.
            let alive = |text: String| {
                if member.pid.is_some() && !is_cache {
                    text
                } else {
                    dash()
                }
            };
            [
                member.service.to_string(),
                member.name.clone(),
                member.node_id.map_or_else(dash, |id| id.to_string()),
                member.pid.map_or_else(dash, |pid| pid.to_string()),
                role(member),
                alive(member.term.to_string()),
                alive(member.commit_index.to_string()),
                alive(member.applied_index.to_string()),
                if is_witness(member) {
                    dash()
                } else {
                    member.client_address.clone()
                },
                member.admin_address.clone(),
                phi(member),
            ]
        })
        .collect();
    table::render(
        [
            "SERVICE",
            "NAME",
            "ID",
            "PID",
            "ROLE",
            "TERM",
            "COMMIT",
            "APPLIED",
            "CLIENTS",
            "ADMIN",
            if has_phi { "PHI" } else { "" },
        ],
        &rows,
    )
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use operator_api::admin::{GroupMember, MemberDetail, Neighbour, Neighbours};
    use operator_api::config::ServiceKind;

    use super::*;

    fn address(number: u16) -> MemberAddress {
        MemberAddress {
            service: ServiceKind::Tftp,
            name: format!("tftp-{number}"),
            admin_address: format!("127.0.0.1:{}", 9401 + number),
            client_address: "127.0.0.1:6969".to_owned(),
        }
    }

    fn rows() -> Vec<MemberStatus> {
        let member = |node_id, number| GroupMember {
            node_id,
            name: format!("tftp-{number}"),
            peer_address: String::new(),
            admin_address: String::new(),
            voter: true,
            matched_index: None,
            away: None,
        };
        let mut leader = down(&address(0));
        (leader.node_id, leader.pid, leader.role) = (Some(2), Some(4711), Role::Leader);
        (leader.term, leader.commit_index, leader.applied_index) = (3, 99, 99);
        leader.detail = Some(MemberDetail {
            verdict: None,
            config: None,
            witness: false,
            version: "0.1.0".to_owned(),
            commit: Some("0123456789ab".to_owned()),
            group_id: None,
            leader_id: Some(2),
            serving: true,
            leading: None,
            ready: true,
            first_log_index: 1,
            last_log_index: 99,
            snapshot_index: 0,
            members: vec![member(2, 0), member(5, 1), member(9, 1)],
            alarm: Some("UDP port 69 cannot be opened".to_owned()),
            peer_certificates: None,
            succession: None,
            process: None,
            neighbours: None,
            service_detail: serde_json::Value::Null,
        });
        let mut stranger = leader.clone();
        stranger.name = "other".to_owned();
        listing(
            &[address(0), address(1), address(2)],
            vec![Some(leader), None, Some(stranger)],
        )
    }

    #[test]
    fn json_is_what_the_design_shows() {
        let json = serde_json::to_string(&Listing::new(&rows())).unwrap();
        let first = r#"{"members":[{"service":"tftp","name":"tftp-0","nodeId":2,"pid":4711,"role":"leader","term":3,"commitIndex":99,"appliedIndex":99,"clientAddress":"127.0.0.1:6969","adminAddress":"127.0.0.1:9401","version":"0.1.0","commit":"0123456789ab"},"#;
        assert!(json.starts_with(first), "{json}");
        assert!(
            json.contains(r#""name":"tftp-1","nodeId":9,"pid":null"#),
            "{json}"
        );
    }

    #[test]
    fn witness_has_no_client_address_and_another_service_no_phi_of_this_one() {
        let mut members = rows();
        let mut witness = members[0].clone();
        (witness.name, witness.role) = ("tftp-1".to_owned(), Role::Follower);
        witness.detail.as_mut().unwrap().witness = true;
        let seen = serde_json::json!({"agreed": true, "troubles": [], "members": [
            {"name": "tftp-1", "address": "", "state": "up", "phi": 0.25, "silentMs": 0},
        ]});
        members[0].detail.as_mut().unwrap().neighbours = serde_json::from_value(seen).unwrap();
        (members[2].service, members[2].name) = (ServiceKind::Kv, witness.name.clone());
        members[1] = witness;
        let table = render(&members);
        let cells: Vec<Vec<_>> = table
            .lines()
            .map(|line| line.split_whitespace().collect())
            .collect();
        assert_eq!([cells[2][4], cells[2][8], cells[2][10]], ["witness", "-", "0.25"]);
        assert_eq!(cells[3][10], "-");
    }

    #[test]
    fn builds_name_their_members_only_while_they_differ() {
        let mut members = rows();
        members[1].detail = members[0].detail.clone();
        assert_eq!(builds(&members), "version 0.1.0 (commit 0123456789ab)\n");
        members[2].detail = members[0].detail.clone();
        members[2].detail.as_mut().unwrap().commit = None;
        expect![[r#"
            version 0.1.0: tftp-2
            version 0.1.0 (commit 0123456789ab): tftp-0, tftp-1
        "#]]
        .assert_eq(&builds(&members));
    }

    #[test]
    fn caches_are_listed_as_the_last_asked_member_knows_them() {
        let cache = |name: &str, lacks_bytes, silent_ms| ListedCache {
            name: name.to_owned(),
            admin_address: "10.0.0.4:9401".to_owned(),
            client_address: "10.0.0.4:69".to_owned(),
            lacks_bytes,
            silent_ms,
        };
        let mut members = rows();
        members[1].detail = members[0].detail.clone();
        for (member, caches) in [
            (0, vec![cache("edge-1", 9999, 50_000), cache("edge-2", 1, 70_000)]),
            (1, vec![cache("edge-1", 1025, 0), cache("edge-3", 0, 0)]),
        ] {
            let neighbours = Neighbours {
                caches,
                ..Neighbours::default()
            };
            members[member].detail.as_mut().unwrap().neighbours = Some(neighbours);
        }
        let (rows, warnings) = caches(&members);
        expect![[r#"
            SERVICE  NAME    ID  PID  ROLE   TERM  COMMIT  APPLIED  CLIENTS      ADMIN
            tftp     edge-1  -   -    cache  -     -       -        10.0.0.4:69  10.0.0.4:9401
            tftp     edge-2  -   -    cache  -     -       -        10.0.0.4:69  10.0.0.4:9401
            tftp     edge-3  -   -    cache  -     -       -        10.0.0.4:69  10.0.0.4:9401
        "#]]
        .assert_eq(&render(&rows));
        expect![[r#"
            the edge cache edge-1 has yet to fetch 2 KiB
            the edge cache edge-2 has not polled for 70 s: its WAN link may be down, or its secret outdated
        "#]]
        .assert_eq(&warnings);
    }

    #[test]
    fn members_that_are_down_and_strangers_are_told_apart_from_members() {
        expect![[r#"
            SERVICE  NAME    ID  PID   ROLE    TERM  COMMIT  APPLIED  CLIENTS         ADMIN
            tftp     tftp-0  2   4711  leader  3     99      99       127.0.0.1:6969  127.0.0.1:9401
            tftp     tftp-1  9   -     down    -     -       -        127.0.0.1:6969  127.0.0.1:9402
            tftp     tftp-2  -   -     down    -     -       -        127.0.0.1:6969  127.0.0.1:9403
        "#]]
        .assert_eq(&render(&rows()));
        assert_eq!(
            alarms(&rows()),
            "tftp-0 needs help: UDP port 69 cannot be opened\n"
        );
    }

    #[test]
    fn quorum_at_risk_and_lost_quorum_name_their_commands() {
        let mut members = rows();
        let detail = members[0].detail.as_mut().unwrap();
        detail.group_id = Some("g".to_owned());
        detail.members[2].name = "tftp-2".to_owned();
        detail.members[2].away = Some(operator_api::admin::Away {
            seconds: 40,
            reason: "no route to host".to_owned(),
        });
        let shown = |members: &[MemberStatus]| verdicts::render(&verdicts::of_groups(members));
        expect![[r#"
            tftp is degraded: tftp-0 leads, and one more failure or restart stops the group
              the leader has not reached tftp-1: it does not respond; start it, or check the firewall of its peer port and its MTU. If it is gone for good, run `quorate-agent members replace tftp-1 --service tftp`
              the leader has not reached tftp-2: no route to host; start it, or check the firewall of its peer port and its MTU. If it is gone for good, run `quorate-agent members replace tftp-2 --service tftp`
              tftp-0 needs help: UDP port 69 cannot be opened
        "#]].assert_eq(&shown(&members));
        members[0].detail.as_mut().unwrap().serving = false;
        expect![[r#"
            tftp is down: there is no leader
              there is no quorum: 1 of 3 voters are reachable and have their data. Bring back tftp-1, tftp-2. If that is impossible, keep the data of tftp-0 and run `quorate-agent recover tftp --force`
              tftp-0 needs help: UDP port 69 cannot be opened
        "#]]
        .assert_eq(&shown(&members));
        // Only the others' admin ports are silent.
        let mut own = operator_api::verdict::MemberReport::from(&members[0]);
        own.leader_id = None;
        own.members
            .iter_mut()
            .for_each(|member| member.unreachable = None);
        members[0].detail.as_mut().unwrap().verdict = Some(Verdict::judge(&own, &[], 0));
        let said = shown(&members);
        assert!(
            said.contains("which is a quorum") && !said.contains("recover"),
            "{said}"
        );
    }

    #[test]
    fn silent_admin_port_and_alarm_outside_the_group_degrade_the_leaders_verdict() {
        let mut members = rows();
        members[2].detail = members[0].detail.clone();
        members[0].detail.as_mut().unwrap().verdict = Some(Verdict {
            health: GroupHealth::Healthy,
            leader: Some("tftp-0".to_owned()),
            failures_tolerated: 1,
            findings: Vec::new(),
        });
        expect![[r#"
            tftp is degraded: tftp-0 leads, and the group survives 1 failure
              the leader reaches tftp-1, but this machine does not reach its admin port; open 127.0.0.1:9402 in the firewall
              tftp-2 needs help: UDP port 69 cannot be opened
        "#]]
        .assert_eq(&verdicts::render(&verdicts::of_groups(&members)));
    }

    #[test]
    fn table_shows_the_leaders_phi_values() {
        let mut members = rows();
        let seen = Neighbour {
            name: "tftp-1".to_owned(),
            address: "127.0.0.1:7402".to_owned(),
            state: "suspected".to_owned(),
            phi: Phi::new(9.126),
            silent_ms: 1500,
        };
        members[0].detail.as_mut().unwrap().neighbours = Some(Neighbours {
            members: vec![seen],
            ..Neighbours::default()
        });
        expect![[r#"
            SERVICE  NAME    ID  PID   ROLE    TERM  COMMIT  APPLIED  CLIENTS         ADMIN           PHI
            tftp     tftp-0  2   4711  leader  3     99      99       127.0.0.1:6969  127.0.0.1:9401  -
            tftp     tftp-1  9   -     down    -     -       -        127.0.0.1:6969  127.0.0.1:9402  9.13
            tftp     tftp-2  -   -     down    -     -       -        127.0.0.1:6969  127.0.0.1:9403  -
        "#]]
        .assert_eq(&render(&members));
    }

    #[test]
    fn plain_status_of_a_down_group_exits_with_3_and_json_with_0() {
        let exit = |json, check| exit_code(json, check, Some(GroupHealth::Down));
        assert_eq!(exit(false, false), 3);
        assert_eq!(exit(true, false), 0);
        assert_eq!(exit(true, true), 3);
    }
}
