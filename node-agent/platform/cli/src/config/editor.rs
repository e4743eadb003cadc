//! `quorate-agent config edit`.

use std::io::Write as _;
use std::process::Command;

use admin_client::leader::Leader;
use anyhow::{Context as _, ensure};
use member::config::{ServiceCheck, document};
use operator_api::admin::config::EditConfig;
use operator_api::config::group::KIND;

use super::change::{Terms, apply};
use super::{newest, warn};

/// Commits the options that the administrator changes. After an error, the edited file is kept.
pub(super) async fn edit(
    group: &Leader,
    (editor, is_yaml): (&str, bool),
    terms: &Terms,
    check: ServiceCheck,
) -> anyhow::Result<String> {
    // Until a member leads, all copies may be stale, and an edit of one would be refused.
    group.status().await?;
    let (mut shown, _) = newest(group, None).await?;
    let kind = shown
        .config
        .kind()
        .context("the configuration names no service")?;
    let mut file = tempfile::Builder::new()
        .prefix("quorate-")
        .suffix(if is_yaml { ".yaml" } else { ".json" })
        .tempfile()?;
    file.write_all(member::config::syntax::render(&shown.config.document(), is_yaml)?.as_bytes())?;
    // As in git, the editor may have arguments.
    let ended = Command::new("sh")
        .args(["-c", &format!("{editor} \"$1\""), "sh"])
        .arg(file.path())
        .status();
    ensure!(
        ended.context("starting the editor")?.success(),
        "the editor `{editor}` failed, so nothing was changed"
    );
    let applied = async {
        let document = document::read(file.path(), kind, check)?;
        warn(&document.warnings)?;
        shown.config.files.clear();
        let named = document.config.changes(&shown.config);
        let mut edit = EditConfig::copying(named, &document.config, terms.take_over);
        // An unchanged file takes the service's options over.
        if edit.named.is_empty() {
            edit.named.insert(KIND.to_owned());
        }
        (edit.if_version, edit.comment) = (Some(shown.version), "config edit".to_owned());
        apply(group, edit, terms).await
    };
    let applied = applied.await;
    file.disable_cleanup(applied.is_err());
    applied.with_context(|| format!("your edit is kept in {}", file.path().display()))
}
