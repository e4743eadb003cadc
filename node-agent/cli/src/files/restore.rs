//! `quorate-agent files restore`: copies files from an archived moment into the running group. What it overwrites or
//! deletes goes to the trash.

use admin_client::leader::Leader;
use anyhow::ensure;
use backup::Part;

use super::{FILTERED, remove, store, warn, with_prefix};
use crate::copy_back::{Action, CopyArgs, Plan, Tally};

pub(super) async fn run(leader: &Leader, args: &CopyArgs) -> anyhow::Result<()> {
    let dir = crate::backup::scratch()?;
    let part = Part::read(&args.from, args.names.clone(), dir.path()).await?;
    let plan = args.preview(&part.describe(), plan(leader, args, &part).await?)?;
    part.fetch_files(
        &plan.values().filter_map(|(_, hash)| hash.as_deref()).collect(),
        dir.path(),
    )
    .await?;
    let mut tally = Tally::default();
    for (path, (_, hash)) in &plan {
        let outcome = match hash {
            Some(hash) => store(leader, &dir.path().join(hash), path, (None, false))
                .await
                .and_then(|stored| warn(&stored.warnings)),
            None => remove(leader, path, None).await,
        };
        tally.add(path, outcome)?;
    }
    tally.conclude()
}

/// Each action has the SHA-256 that the file gets, if any.
async fn plan(leader: &Leader, args: &CopyArgs, part: &Part) -> anyhow::Result<Plan<Option<String>>> {
    let mut plan = Plan::from_iter(
        part.files()?
            .map(|(path, hash)| (path.to_owned(), (Action::Create, Some(hash)))),
    );
    let (files, is_filtered) = with_prefix(leader, args.names.prefix()).await?;
    ensure!(!is_filtered, "nothing is restored, because {FILTERED}");
    for file in files.into_iter().filter(|file| args.names.matches(&file.path)) {
        let former = plan.remove(&file.path).and_then(|(_, hash)| hash);
        let action = match file.source {
            _ if former == Some(file.sha256) => continue,
            Some(_) => Action::Skip("a source provides it"),
            None => args.action(former.is_some()),
        };
        plan.insert(file.path, (action, former));
    }
    for (_, (action, _)) in plan
        .iter_mut()
        .filter(|(path, _)| path.starts_with(tftp::boot::DEVICES))
    {
        *action = Action::Skip("it could start an installation again");
    }
    Ok(plan)
}
