//! Growth of the chat hub: users, accounts, bans and pingers.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{Ipv4Addr, TcpStream};

use anyhow::Context as _;
use e2e::Setup;
use e2e::adc::{Swarm, unlimited};

use super::{STEP_MAX, Steps};
use crate::members::Members;

pub(super) fn measure(count: usize) -> anyhow::Result<Steps> {
    let group = Members::start(&Setup::adc().members(1).options(unlimited(1)))?;
    let mut steps = Steps::begin(group.pids())?;
    let import = |lines: usize, line: fn(usize) -> String| {
        let file = group.scratch().join("users.conf");
        std::fs::write(&file, String::from_iter((0..lines).map(line)))?;
        group.succeed(&["adc", "import", &file.to_string_lossy()])
    };
    import(count / 4, |number| format!("ban_nick banned{number}\n"))?;
    steps.done("hub: ban 500 nicks")?;
    let mut users = Swarm::new(vec![group.port()], count / 4)?;
    users.log_in_all(100, STEP_MAX)?;
    steps.done("hub: log 500 users in; each gets the list of all")?;
    import(count / 4, |number| {
        format!("deny_ip 10.{}.{}.0/24\n", number / 256, number % 256)
    })?;
    steps.done("hub: ban 500 networks")?;
    import(count, |number| format!("reg member{number} password\n"))?;
    steps.done("hub: import 2,000 accounts")?;
    (0..count / 10).try_for_each(|_| ping(group.port()))?;
    steps.done("hub: greet 200 hub list pingers")?;
    Ok(steps)
}

fn ping(port: u16) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(STEP_MAX))?;
    stream.write_all(b"HSUP ADBASE ADTIGR ADPING\n")?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines
        .find(|line| line.starts_with("IINF"))
        .map(drop)
        .context("the hub did not greet a pinger")
}
