//! The admin token rotates while a user is connected, and replaces no pod.

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::{AdcHub, Cluster, DEADLINE, Namespace, Operator};
use e2e::{AdcUser, eventually};
use serde_json::json;

use super::backup::{quorate, said};
use super::live_config::{live, manifest};

#[test]
fn hub_keeps_its_users_and_its_configuration_when_the_token_rotates() -> anyhow::Result<()> {
    let cluster = Cluster::share()?;
    Operator::define(&cluster)?;
    let space = Namespace::new(&cluster, "rotation")?;
    let _operator = Operator::start_with(&space, &["--agent-image", &e2e::kubernetes::image("agent")?])?;
    let hub = AdcHub::apply(
        &space,
        "hub",
        &manifest("AdcHub", "hub", json!({"timing": "Edge"})),
    )?;
    let log_in = |nick, pod| {
        AdcUser::log_in_at(
            format!("{}:1511", hub.address_of(pod)?).parse()?,
            &AdcIdentity::new(nick),
        )
    };
    live(&hub, || hub.change(&json!({"hub": {"motd": "before"}})))?;
    let (mut early, former) = (log_in("early", "hub-0")?, hub.token()?);

    live(&hub, || {
        ensure!(said(&quorate(&space, &["rotate-token", "hub"])).contains("the token is rotated"));
        // The operator has to notice the new token to make this change.
        hub.change(&json!({"hub": {"motd": "after"}}))
    })?;
    ensure!(hub.token()? != former);
    space.kubectl(&["delete", "pod", "hub-1"])?;
    hub.await_settled()?;
    let mut late = eventually("the new pod serves", DEADLINE, || log_in("late", "hub-1"))?;
    late.expect("the message of the day", |line| line.contains("after"))?;
    late.say("hello")?;
    early.expect("the chat", |line| line.contains("hello")).map(drop)
}
