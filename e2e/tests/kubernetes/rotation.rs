//! The admin token rotates while a user is connected, and replaces no pod.

use anyhow::ensure;
use e2e::adc_user::AdcIdentity;
use e2e::kubernetes::{AdcHub, ClusterTest, DEADLINE, manifest};
use e2e::{AdcUser, Site as _, eventually};
use serde_json::json;

use super::backup::{quorate, said};
use super::live_config::live;

#[test]
fn hub_keeps_its_users_and_its_configuration_when_the_token_rotates() -> anyhow::Result<()> {
    ClusterTest::shared("rotation").run(|space, _operator| {
        let hub = AdcHub::apply(
            space,
            "hub",
            &manifest("AdcHub", "hub", &json!({"timing": "Edge"})),
        )?;
        let log_in = |nick, member| AdcUser::log_in_at(hub.member_address(member)?, &AdcIdentity::new(nick));
        live(&hub, || hub.change(&json!({"hub": {"motd": "before"}})))?;
        let (mut early, former) = (log_in("early", 1)?, hub.token()?);

        live(&hub, || {
            ensure!(said(&quorate(space, &["rotate-token", "hub"])).contains("the token is rotated"));
            // The operator has to notice the new token to make this change.
            hub.change(&json!({"hub": {"motd": "after"}}))
        })?;
        ensure!(hub.token()? != former);
        space.kubectl(&["delete", "pod", "hub-1"])?;
        hub.await_settled()?;
        let mut late = eventually("the new pod serves", DEADLINE, || log_in("late", 2))?;
        late.expect("the message of the day", |line| line.contains("after"))?;
        late.say("hello")?;
        early.expect("the chat", |line| line.contains("hello")).map(drop)
    })
}
