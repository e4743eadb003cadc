//! The group's secret rotates while clients are served, and a wrong one changes nothing.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use anyhow::{Context, ensure};
use e2e::adc_user::AdcIdentity;
use e2e::clock::DEADLINE;
use e2e::machines::{CONFIG_FILE, Machines, address};
use e2e::namespace::isolated;
use e2e::{AdcUser, eventually};
use operator_api::ServiceKind;
use serde_json::{Value, json};

const ALL: [usize; 3] = [1, 2, 3];

/// Machines that each have their own copy of the secret.
struct Site {
    machines: Machines,
    service: ServiceKind,
}

fn on_site(
    test: &str,
    service: ServiceKind,
    members: &[usize],
    run: impl FnOnce(&mut Site) -> anyhow::Result<()>,
) {
    isolated(&format!("rotation::{test}"), || {
        let place = tempfile::tempdir()?;
        let mut site = Site {
            machines: Machines::connect(5, place.path())?.running(service),
            service,
        };
        for number in members {
            site.give(*number, "old")?;
            site.start(*number, members, &[])?;
        }
        site.machines.leader(members, members.len())?;
        run(&mut site)
    })
    .expect("the test passes");
}

impl Site {
    fn give(&self, number: usize, secret: &str) -> std::io::Result<()> {
        fs::write(self.machines.disk(number).join("secret"), secret.repeat(16))
    }

    fn start(&mut self, number: usize, seeds: &[usize], flags: &[&str]) -> anyhow::Result<()> {
        let seeds = Vec::from_iter(seeds.iter().copied().map(address));
        self.machines.configure(
            number,
            &json!({"seeds": seeds, "timing": "edge", "service": {"kind": self.service}}),
        )?;
        let line = [
            "run",
            "--config",
            CONFIG_FILE,
            "--secret-file",
            "/var/lib/quorate/secret",
        ];
        self.machines.start(number, &[&line, flags].concat())
    }

    /// Runs a command on the first machine. `~` stands for its disk.
    fn run(&self, line: &str) -> anyhow::Result<String> {
        self.machines.run(
            1,
            &Vec::from_iter(line.replace('~', "/var/lib/quorate").split(' ')),
        )
    }

    fn apply(&self, mut service: Value) -> anyhow::Result<()> {
        service["kind"] = json!(self.service);
        fs::write(
            self.machines.disk(1).join("next.json"),
            json!({"timing": "edge", "service": service}).to_string(),
        )?;
        self.run("config apply ~/next.json").map(drop)
    }

    fn keys(&self, number: usize) -> anyhow::Result<BTreeMap<String, String>> {
        let files = fs::read_dir(self.machines.disk(number).join(self.service.name()).join("keys"))?;
        files
            .map(|file| {
                let file = file?;
                Ok((
                    file.file_name().display().to_string(),
                    fs::read_to_string(file.path())?,
                ))
            })
            .collect()
    }

    fn await_status(&self, part: &str) -> anyhow::Result<String> {
        eventually(&format!("the status says `{part}`"), DEADLINE, || {
            let (_, status) = self.machines.outcome(1, &["status"])?;
            ensure!(status.contains(part), "{status}");
            Ok(status)
        })
    }

    /// Gives these machines the new secret. Calls `client` until they refuse the old token, and fails if it ever does.
    fn rotate(
        &self,
        numbers: &[usize],
        mut client: impl FnMut() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let header = format!("Authorization: Bearer {}", self.keys(numbers[0])?["token"].trim());
        numbers.iter().try_for_each(|number| self.give(*number, "new"))?;
        eventually("the old token is refused", 2 * DEADLINE, || {
            if let Err(error) = client() {
                return Ok(Err(error));
            }
            for number in numbers {
                let url = format!(
                    "http://{}:{}/v1/keys",
                    address(*number),
                    self.service.local_admin_port()
                );
                let response = String::from_utf8(
                    Command::new("curl")
                        .args(["-s", "-H", &header, &url])
                        .output()?
                        .stdout,
                )?;
                ensure!(response.contains("not this group's token"), "{response}");
            }
            Ok(client())
        })?
    }

    fn register(&self, nick: &str) -> anyhow::Result<()> {
        let file = self.machines.disk(1).join("password");
        fs::write(&file, "hush\n")?;
        let mut put = self
            .machines
            .command(1, &["adc", "account", "put", nick, "registered"])?;
        let output = put.stdin(fs::File::open(file)?).output()?;
        ensure!(output.status.success(), "{output:?}");
        Ok(())
    }

    fn keyprint(&self) -> anyhow::Result<String> {
        let status = self.await_status("SHA256/")?;
        status
            .split_whitespace()
            .find(|word| word.starts_with("SHA256/"))
            .map(str::to_owned)
            .context("no keyprint")
    }
}

/// Logs in at a machine's own port, and expects the message of the day from the group's configuration.
fn log_in(number: usize, nick: &str) -> anyhow::Result<AdcUser> {
    let port =
        ServiceKind::Adc.client_port() + ServiceKind::Adc.local_member_port_offset().context("no port")?;
    let (hub, who) = (
        format!("{}:{port}", address(number)).parse()?,
        AdcIdentity::new(nick).with_password("hush"),
    );
    let mut user = eventually("the login", DEADLINE, || AdcUser::log_in_at(hub, &who))?;
    user.expect("the message of the day", |line| line.contains("configured"))?;
    Ok(user)
}

#[test]
fn hub_keeps_its_users_passwords_keyprint_and_backups() {
    on_site(
        "hub_keeps_its_users_passwords_keyprint_and_backups",
        ServiceKind::Adc,
        &ALL,
        |site| {
            // The users chat at every poll, which on a fast machine exceeds the default rate limit.
            let unlimited = json!({"chat": {"burst": 1, "intervalMilliseconds": 0}});
            site.apply(json!({"motd": "configured", "floodLimits": unlimited}))?;
            let mut users = Vec::new();
            for (number, nick) in [(1, "ann"), (2, "bob"), (3, "cat")] {
                site.register(nick)?;
                users.push(log_in(number, nick)?);
            }
            let (keyprint, mut count) = (site.keyprint()?, 0);
            let mut chat = || {
                count += 1;
                users[count % 3].say(&format!("line{count}"))?;
                let is_it = |line: &str| line.contains(&format!(" line{count}"));
                users
                    .iter_mut()
                    .try_for_each(|user| user.expect("the chat", is_it).map(drop))
            };
            site.run("backup --service adc ~/old")?;
            site.rotate(&ALL, &mut chat)?;
            // A change of any account makes the hub compare the passwords of its connected users.
            site.register("dan")?;
            log_in(2, "dan")?;
            site.await_status("adc is healthy")?;
            (0..60).try_for_each(|_| chat())?;
            ensure!(site.keyprint()? == keyprint);
            site.run("backup --service adc ~/new")?;

            ALL.into_iter().for_each(|number| site.machines.kill(number));
            for (secret, other) in [("old", "new"), ("new", "old")] {
                site.machines.kill(1);
                site.give(1, secret)?;
                site.run(&format!("restore ~/{secret} --check --secret-file ~/secret"))?;
                let refusal = site
                    .run(&format!("restore ~/{other} --check --secret-file ~/secret"))
                    .err();
                ensure!(format!("{refusal:?}").contains("another secret"), "{refusal:?}");
                fs::rename(
                    site.machines.disk(1).join("adc"),
                    site.machines.disk(1).join(format!("before-{secret}")),
                )?;
                site.start(1, &[1], &["--restore", &format!("/var/lib/quorate/{secret}")])?;
                ensure!(site.keyprint()? == keyprint);
                log_in(1, "ann")?;
            }
            Ok(())
        },
    );
}

#[test]
fn store_takes_writes_throughout_and_locks_out_machines_until_they_get_the_new_secret() {
    let name = "store_takes_writes_throughout_and_locks_out_machines_until_they_get_the_new_secret";
    on_site(name, ServiceKind::Kv, &ALL, |site| {
        let kv = |number, arguments: &[&str], path: &str| {
            let url = format!("http://{}:2391/v1/kv/{path}", address(number));
            let output = Command::new("curl")
                .args(["-fsS", "-m", "20", &url])
                .args(arguments)
                .output()?;
            ensure!(output.status.success(), "{output:?}");
            Ok(String::from_utf8(output.stdout)?)
        };
        let set = |number, key: &str| {
            kv(
                number,
                &["-X", "PUT", "-d", "stored"],
                &format!("{key}?blocking=true"),
            )
        };
        let has = |number, key: &str| {
            kv(number, &[], &format!("{key}?consistent=false")).is_ok_and(|body| body.contains("stored"))
        };
        let gets = |number, key: &str| {
            eventually(&format!("{number} has {key}"), DEADLINE, || {
                has(number, key).then_some(()).context("not yet")
            })
        };
        site.apply(json!({}))?;
        set(1, "before")?;
        for cache in [4, 5] {
            site.give(cache, "old")?;
            site.start(cache, &ALL, &["--role", "cache"])?;
            gets(cache, "before")?;
        }
        site.machines.kill(3);
        site.machines.leader(&[1, 2], 3)?;
        let mut count = 0;
        site.rotate(&[1, 2, 4], || {
            count += 1;
            set(1 + count % 2, &format!("key{count}")).map(drop)
        })?;

        eventually("the cache with the old secret raises an alarm", DEADLINE, || {
            let (code, status) = site.machines.outcome(5, &["status", "--check"])?;
            ensure!(
                code != 0 && status.contains("until it has the group's secret"),
                "{status}"
            );
            Ok(())
        })?;
        site.start(3, &ALL, &[])?;
        eventually("the cache with the old secret loses its link", DEADLINE, || {
            ensure!(kv(5, &[], "before").is_err());
            Ok(())
        })?;
        set(1, "after")?;
        gets(4, "after")?;
        ensure!(!has(3, "after") && !has(5, "after"));
        site.rotate(&[3, 5], || Ok(()))?;
        for number in [3, 5] {
            gets(number, "after")?;
            ensure!((1..=count).all(|key| has(number, &format!("key{key}"))));
        }
        let (_, status) = site.machines.outcome(5, &["status"])?;
        ensure!(!status.contains("until it has the group's secret"), "{status}");
        Ok(())
    });
}

#[test]
fn start_with_a_wrong_secret_changes_no_key_until_it_is_accepted() {
    on_site(
        "start_with_a_wrong_secret_changes_no_key_until_it_is_accepted",
        ServiceKind::Adc,
        &[1],
        |site| {
            site.apply(json!({"motd": "configured"}))?;
            site.register("ann")?;
            let (keys, keyprint) = (site.keys(1)?, site.keyprint()?);
            for secret in ["wrong", "new"] {
                site.machines.kill(1);
                site.give(1, secret)?;
                site.start(1, &[1], &[])?;
                site.await_status("accept-secret")?;
                log_in(1, "ann")?;
                ensure!(site.keys(1)? == keys);
            }
            site.run("accept-secret")?;
            site.await_status("adc is healthy")?;
            ensure!(site.keys(1)?["token"] != keys["token"]);

            // The new secret alone must unwrap everything.
            site.machines.kill(1);
            fs::rename(
                site.machines.disk(1).join("adc/keys"),
                site.machines.disk(1).join("former"),
            )?;
            site.start(1, &[1], &[])?;
            log_in(1, "ann")?;
            ensure!(site.keyprint()? == keyprint);

            // With the secret and the keys lost, the verdict names the lost password until it is set again.
            site.machines.kill(1);
            fs::remove_dir_all(site.machines.disk(1).join("adc/keys"))?;
            site.give(1, "third")?;
            site.start(1, &[1], &[])?;
            site.await_status("does not unwrap")?;
            eventually("new data keys", DEADLINE, || site.run("accept-secret"))?;
            site.await_status("1 accounts cannot be decrypted")?;
            site.register("ann")?;
            eventually("the alarm ends", DEADLINE, || {
                ensure!(
                    !site
                        .await_status("leads")?
                        .contains("accounts cannot be decrypted")
                );
                Ok(())
            })
        },
    );
}
