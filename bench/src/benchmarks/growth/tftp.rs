//! Growth of the boot server: the files of a source, and downloads.

use std::fs;
use std::process::Command;

use anyhow::ensure;
use e2e::{Setup, eventually};
use serde_json::json;

use super::{STEP_MAX, Steps};
use crate::members::Members;

pub(super) fn measure(count: usize) -> anyhow::Result<Steps> {
    let scratch = tempfile::tempdir()?;
    let [source, staged] = ["source", "staged"].map(|name| scratch.path().join(name));
    fs::create_dir(&source)?;
    fs::create_dir(&staged)?;
    let names = || (0..count).map(|number| format!("{number:05}"));
    names().try_for_each(|name| fs::write(staged.join(&name), name))?;
    let sources = json!({"sources": [{"type": "directory", "name": "phones", "directory": source}]});
    let group = Members::start(&Setup::tftp().options(sources))?;
    let mut steps = Steps::begin(group.pids())?;
    let download = |path: String, content: &str| {
        let url = format!("tftp://127.0.0.1:{}/{path}", group.port());
        ensure!(
            Command::new("curl").args(["-s", &url]).output()?.stdout == content.as_bytes(),
            "{path} differs"
        );
        Ok(())
    };
    let last = format!("{:05}", count - 1);
    fs::rename(staged, source.join("a"))?;
    eventually("the source is imported", STEP_MAX, || {
        download(format!("a/{last}"), &last)
    })?;
    steps.done("boot server: sync 2,000 files of a source")?;
    download(format!("a/[00000-{last}]"), &String::from_iter(names()))?;
    steps.done("boot server: download each of them")?;
    fs::rename(source.join("a"), source.join("b"))?;
    eventually("the files are renamed", STEP_MAX, || {
        download(format!("b/{last}"), &last)
    })?;
    steps.done("boot server: rename their directory")?;
    Ok(steps)
}
