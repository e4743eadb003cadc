//! `quorate-agent adc import`: adds the users and bans of another hub, and gives no user more rights than that hub did.

mod found;
mod lua;
mod luadch;
#[cfg(test)]
mod tests;
mod uhub;

use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};

use adc_core::message::fold_nick;
use adc_core::session::bot::ban_target;
use admin_client::ClientError;
use admin_client::leader::Leader;
use anyhow::{Context as _, ensure};
use cli::change::Changes;
use cli::output;
use operator_api::admin::Difference;
use operator_api::admin::config::{EditConfig, Writer};
use operator_api::admin::hub::{HubAccount, HubBan, HubImport, HubOrder};

use found::Found;

/// The first bytes of every SQLite database.
const SQLITE_MAGIC: &[u8] = b"SQLite format 3\0";
/// Size limit of a text file: more than the hub takes in one import.
const TEXT_BYTES_MAX: u64 = 256 << 20;
const FORBIDDEN_NICKS: &str = "service.forbiddenNicks";

#[derive(Debug, Clone, clap::Args)]
#[group(skip)]
pub(super) struct Args {
    /// uhub's database (users.db), which needs the program sqlite3, its access list (users.conf) or a file of
    /// mod_auth_simple; or Luadch's user.tbl or cmd_ban_bans.tbl. The first entry of a nick counts.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Report what would be added, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    levels: luadch::Levels,
}

/// Reads the files, sends their entries to the leader, and prints the report. Fails if an entry was left out.
pub(super) async fn run(
    leader: &Leader,
    args: &Args,
    changes: &Changes,
) -> anyhow::Result<std::process::ExitCode> {
    let is_dry_run = args.dry_run || changes.check;
    let mut found = Found::at(jiff::Timestamp::now().as_second());
    for file in &args.files {
        read(&mut found, file, args.levels).with_context(|| format!("reading {}", file.display()))?;
    }
    found.drop_barred_accounts();
    let request = &HubImport {
        accounts: std::mem::take(&mut found.accounts),
        bans: std::mem::take(&mut found.bans),
        dry_run: is_dry_run,
    };
    let report = leader
        .ask(|client, _| async move { client.hub_import(request).await })
        .await?;
    let mut imported = report.imported;
    let (added, unchanged) = add_timed_bans(leader, &mut found, is_dry_run).await?;
    (imported.bans, imported.unchanged) = (imported.bans + added, imported.unchanged + unchanged);
    let forbidden = forbid_nicks(leader, &mut found, is_dry_run).await?;

    let verb = if is_dry_run { "would add" } else { "added" };
    // With --check or --json, the report goes to standard error.
    let mut out: Box<dyn std::io::Write> = match changes.are_wanted() {
        true => Box::new(output::stderr()),
        false => Box::new(output::stdout()),
    };
    for (field, count) in [
        ("accounts", imported.accounts),
        ("bans", imported.bans),
        ("forbiddenNicks", forbidden.len()),
    ] {
        changes.note((count > 0).then(|| Difference::new("hub", field, None, Some(format!("{count} more")))));
    }
    for HubAccount { nick, class } in report.privileged {
        writeln!(out, "{verb} the {class} {}", base::printable(&nick))?;
    }
    for nick in forbidden {
        writeln!(out, "{verb} {} to forbiddenNicks", base::printable(&nick))?;
    }
    if found.is_of_luadch {
        let shown = leader
            .read(|client| async move { client.config(None).await })
            .await;
        if !shown.is_ok_and(|shown| shown.config.options.contains_key("service.registeredOnly")) {
            writeln!(
                output::stderr(),
                "warning: Luadch admits no guests by default (reg_only). This hub does, unless you set registeredOnly"
            )?;
        }
    }
    let conflicts = [found.skipped, imported.conflicts].concat();
    for conflict in &conflicts {
        writeln!(out, "left out: {}", base::printable(conflict))?;
    }
    let (accounts, bans, unchanged) = (imported.accounts, imported.bans, imported.unchanged);
    writeln!(
        out,
        "{verb} {accounts} accounts and {bans} bans; the hub already had {unchanged} entries"
    )?;
    ensure!(conflicts.is_empty(), "{} entries were left out", conflicts.len());
    changes.finish()
}

/// Adds the entries of one file, whose content tells its format.
fn read(found: &mut Found, file: &Path, levels: luadch::Levels) -> anyhow::Result<()> {
    let (mut opened, mut bytes) = (std::fs::File::open(file)?, Vec::new());
    (&mut opened)
        .take(SQLITE_MAGIC.len() as u64)
        .read_to_end(&mut bytes)?;
    if bytes == SQLITE_MAGIC {
        return uhub::read_database(found, file);
    }
    opened.take(TEXT_BYTES_MAX).read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() as u64 <= TEXT_BYTES_MAX,
        "it has more than {TEXT_BYTES_MAX} bytes"
    );
    read_text(found, &file.display().to_string(), bytes, levels)
}

fn read_text(found: &mut Found, name: &str, bytes: Vec<u8>, levels: luadch::Levels) -> anyhow::Result<()> {
    let mut text = base::strip_bom(bytes);
    ensure!(
        !text
            .iter()
            .any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace()),
        "it is neither a SQLite database nor text: decrypt an encrypted user.tbl, and save UTF-16 as UTF-8"
    );
    if !text.contains(&b'\n') {
        // Lines that end with a carriage return alone would read as one, which may be a comment.
        text.iter_mut()
            .filter(|byte| **byte == b'\r')
            .for_each(|byte| *byte = b'\n');
    }
    if lua::is_lua(&text) {
        return luadch::read(found, name, &text, levels);
    }
    uhub::read_text(found, name, &text);
    Ok(())
}

/// Bans each target for the time that its ban has left. Returns how many bans are new, and how many the hub had.
async fn add_timed_bans(
    leader: &Leader,
    found: &mut Found,
    is_dry_run: bool,
) -> anyhow::Result<(usize, usize)> {
    if found.timed_bans.is_empty() {
        return Ok((0, 0));
    }
    let mut known: Vec<HubBan> = leader
        .ask(|client, _| async move { client.hub_bans().await })
        .await?;
    known
        .iter_mut()
        .for_each(|ban| ban.target = fold_nick(&ban.target, false));
    let (mut added, mut unchanged) = (0, 0);
    for (target, seconds) in std::mem::take(&mut found.timed_bans) {
        let listed = fold_nick(&ban_target(&target).to_string(), false);
        if known.iter().any(|ban| ban.target == listed) {
            unchanged += 1;
            continue;
        }
        let order = &HubOrder::Ban {
            target: target.clone(),
            seconds: Some(seconds),
            reason: "this ban was imported from the former hub".to_owned(),
        };
        if !is_dry_run
            && let Some(refusal) = refusal(
                leader
                    .ask(|client, _| async move { client.hub_order(order).await })
                    .await,
            )?
        {
            found.skipped.push(format!("ban {target}: {refusal}"));
        } else {
            added += 1;
        }
    }
    Ok((added, unchanged))
}

/// Adds the denied nicks to the option `forbiddenNicks`, and returns the new ones.
async fn forbid_nicks(leader: &Leader, found: &mut Found, is_dry_run: bool) -> anyhow::Result<Vec<String>> {
    if found.denied.is_empty() {
        return Ok(Vec::new());
    }
    let shown = leader
        .read(|client| async move { client.config(None).await })
        .await?;
    let listed = shown
        .config
        .options
        .get(FORBIDDEN_NICKS)
        .cloned()
        .map(serde_json::from_value)
        .transpose();
    let mut nicks: Vec<String> = listed.context("reading forbiddenNicks")?.unwrap_or_default();
    let before = nicks.len();
    for nick in std::mem::take(&mut found.denied) {
        if nicks
            .iter()
            .all(|other| fold_nick(other, false) != fold_nick(&nick, false))
        {
            nicks.push(nick);
        }
    }
    let new = nicks[before..].to_vec();
    if new.is_empty() {
        return Ok(new);
    }
    let mut edit = EditConfig::default();
    (edit.writer, edit.comment) = (Writer::Edit, "adc import".to_owned());
    (edit.if_version, edit.dry_run) = (Some(shown.version), is_dry_run);
    edit.config
        .options
        .insert(FORBIDDEN_NICKS.to_owned(), nicks.into());
    let edit = &edit;
    let edited = leader
        .ask(|client, _| async move { client.edit_config(edit).await })
        .await;
    let foreseen = edited.as_ref().ok().and_then(|edited| edited.refusal.clone());
    if let Some(refusal) = refusal(edited)?.or(foreseen) {
        let nicks = new.join(", ");
        found.skipped.push(format!(
            "deny_nick: add {nicks} to forbiddenNicks yourself: {refusal}"
        ));
        return Ok(Vec::new());
    }
    Ok(new)
}

/// The leader's reason if it refused a request. Any other failure ends the import.
fn refusal<T>(result: anyhow::Result<T>) -> anyhow::Result<Option<String>> {
    let Err(error) = result else { return Ok(None) };
    match error.downcast_ref::<ClientError>() {
        Some(refused) if !refused.is_transient() => Ok(Some(refused.to_string())),
        _ => Err(error),
    }
}
