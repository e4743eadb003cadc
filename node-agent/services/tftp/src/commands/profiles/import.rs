//! `quorate-agent profiles import`: stores a profile for each row of a sheet.

use std::collections::BTreeSet;
use std::path::Path;

use admin_client::leader::Leader;
use anyhow::{Context, bail, ensure};
use cli::change::Changes;

use crate::commands::boot::{self, ProfileArgs};
use crate::commands::sheet::{Row, Sheet, yes_or_no};

/// Reads all files before it stores any profile, so that a mistake in one row changes nothing.
pub(super) async fn run(leader: &Leader, path: &Path, changes: &Changes) -> anyhow::Result<()> {
    let (sheet, mut profiles, mut names) = (Sheet::read(path)?, Vec::new(), BTreeSet::new());
    for row in &sheet.rows {
        let prepared = async {
            let args = arguments(&sheet, row, path.parent().unwrap_or(path))?;
            ensure!(
                names.insert(args.profile.clone()),
                "an earlier row has the same name"
            );
            args.prepare().await
        };
        profiles.push(
            prepared
                .await
                .with_context(|| format!("{}, line {}", path.display(), row.line))?,
        );
    }
    for profile in profiles {
        profile.store(leader.clone(), changes).await?;
    }
    Ok(())
}

fn arguments(sheet: &Sheet, row: &Row, directory: &Path) -> anyhow::Result<ProfileArgs> {
    let place = |given: &str| match given.contains("://") {
        true => given.to_owned(),
        false => directory.join(given).display().to_string(),
    };
    let mut args = ProfileArgs::default();
    for (column, cell) in sheet.cells(row).filter(|(_, cell)| !cell.is_empty()) {
        match column {
            "name" | "profile" => args.profile = Some(cell.parse()?),
            "kernel" => args.kernel = Some(place(cell)),
            "initrd" | "initrds" => args.initrds.extend(cell.split_whitespace().map(place)),
            "cmdline" => args.cmdline = Some(boot::cmdline(cell)?),
            "script" => args.script = Some(place(cell)),
            "attach" => args.attach.extend(cell.split_whitespace().map(place)),
            "loader" if matches!(cell, "ipxe" | "shim") => args.loader = Some(cell.to_owned()),
            "loader" => args.loader = Some(place(cell)),
            "installs" => {
                args.installs = yes_or_no(cell).context("the column `installs` needs `yes` or `no`")?
            }
            _ => bail!(
                "the column `{column}` is none of name, kernel, initrd, cmdline, script, attach, loader and installs"
            ),
        }
    }
    ensure!(args.profile.is_some(), "the row has no name");
    let has_kernel = args.kernel.is_some() || !args.initrds.is_empty() || args.cmdline.is_some();
    ensure!(
        args.script.is_none() || !has_kernel,
        "the row has a script, and also a kernel, initrd or cmdline"
    );
    ensure!(
        args.kernel.is_some() || !has_kernel,
        "the row has an initrd or cmdline, but no kernel"
    );
    Ok(args)
}
