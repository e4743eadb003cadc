//! Messages reach subscribers on every member. An unreachable member is reported, and rejoins the bus when it returns.

use anyhow::{Context as _, ensure};
use e2e::clock::{DEADLINE, eventually};
use e2e::{Setup, Site as _, curl};
use rustix::process::Signal;
use serde_json::{Value, json};

/// A subscriber's connection.
struct Subscriber {
    response: reqwest::Response,
    text: String,
}

impl Subscriber {
    async fn at(port: u16) -> anyhow::Result<Self> {
        let http = reqwest::Client::builder().no_proxy().timeout(DEADLINE).build()?;
        let url = format!("http://127.0.0.1:{port}/v1/bus/news/subscribe");
        let response = http.get(url).send().await?;
        let mut subscriber = Self {
            response,
            text: String::new(),
        };
        subscriber.block().await?;
        Ok(subscriber)
    }

    /// The next lines up to an empty one.
    async fn block(&mut self) -> anyhow::Result<String> {
        loop {
            if let Some((block, rest)) = self.text.split_once("\n\n") {
                let block = block.to_owned();
                self.text = rest.to_owned();
                return Ok(block);
            }
            let piece = self.response.chunk().await?.context("the events ended")?;
            self.text += std::str::from_utf8(&piece)?;
        }
    }

    async fn data(&mut self) -> anyhow::Result<Value> {
        loop {
            if let Some((_, data)) = self.block().await?.split_once("data: ") {
                return Ok(serde_json::from_str(data)?);
            }
        }
    }
}

/// Publishes a message, and checks the fields `valid` and `delivered` of the response, which it returns.
fn publish(port: u16, text: &str, valid: bool, delivered: u64) -> anyhow::Result<Value> {
    let url = format!("http://127.0.0.1:{port}/v1/bus/news/publish");
    let answer = curl(url).post(text).json()?;
    let is_expected = answer["valid"] == valid && answer["delivered"] == delivered;
    ensure!(is_expected, "{answer}");
    Ok(answer)
}

#[test]
fn messages_reach_all_members_that_are_there() -> anyhow::Result<()> {
    let group = Setup::kv().local()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let ports = group.kv_member_ports();
    let place = group.await_leader()? - 1;
    let (leader, follower) = (group.member_status(place + 1)?, ports[(place + 1) % 3]);
    let subscribe = |port: &u16| runtime.block_on(Subscriber::at(*port));
    let mut subscribers = ports.iter().map(subscribe).collect::<Result<Vec<_>, _>>()?;
    publish(ports[0], "one", true, 3)?;
    for subscriber in &mut subscribers {
        assert_eq!(runtime.block_on(subscriber.data())?["value"], "one");
    }
    group.supervisor()?.signal(Signal::STOP)?;
    group.kill(&leader)?;
    let answer = publish(follower, "two", false, 2)?;
    assert_eq!(answer["unreached"], json!([leader.name]));
    for more in [1, 2] {
        let subscriber = &mut subscribers[(place + more) % 3];
        assert_eq!(runtime.block_on(subscriber.data())?["value"], "two");
    }
    group.supervisor()?.signal(Signal::CONT)?;
    group.all_ready()?;
    let mut back = subscribe(&ports[place])?;
    eventually("all members are reached again", DEADLINE, || {
        publish(follower, "three", true, 3)
    })?;
    assert_eq!(runtime.block_on(back.data())?["value"], "three");
    Ok(())
}
