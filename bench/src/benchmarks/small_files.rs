//! Benchmark: small files, downloaded one after the other and imported in bulk.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;
use clap::Args;
use e2e::clock::now;
use e2e::data::random_bytes;
use e2e::{Setup, Site as _};

use crate::members::{DEPLOYED, Members};
use crate::page::ResultWriter;
use crate::reference::Reference;
use crate::results::{Layout, OURS, Results};

const FILE_BYTES: usize = 3000;
/// Files in one round of downloads.
const DOWNLOADS: usize = 300;
const ROUNDS: usize = 9;

/// Measures sequential TFTP downloads with curl, and `files import`.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Numbers of files to import.
    #[arg(long, value_delimiter = ',', default_value = "3000,30000")]
    files: Vec<usize>,
    /// Paths of the reference servers.
    #[arg(long)]
    reference: Vec<PathBuf>,
    #[command(flatten)]
    writer: ResultWriter,
}

pub(crate) fn run(arguments: Arguments) -> anyhow::Result<()> {
    let references: Vec<_> = arguments
        .reference
        .iter()
        .map(|program| Reference::start(program))
        .collect::<anyhow::Result<_>>()?;
    let rates = download_rates(&references)?;
    let mut results = Results::new(Layout::List, DEPLOYED);
    let servers = std::iter::once(OURS.to_owned()).chain(references.iter().map(Reference::name));
    for (server, rate) in servers.zip(rates) {
        results.of(&server, "downloads of 3 KB").add("rate", "1/s", rate);
    }
    for files in arguments.files {
        for (server, seconds) in [OURS, "`cp -r`"].into_iter().zip(import_seconds(files)?) {
            results
                .of(server, &format!("import of {files} files"))
                .add("time", "s", seconds);
        }
    }
    arguments.writer.save("small-files", results)
}

/// Writes numbered files, and returns their concatenated content.
fn write_tree(tree: &Path, files: usize) -> anyhow::Result<Vec<u8>> {
    let content = random_bytes(1, files * FILE_BYTES);
    fs::create_dir(tree)?;
    for (number, bytes) in content.chunks(FILE_BYTES).enumerate() {
        fs::write(tree.join(number.to_string()), bytes)?;
    }
    rustix::fs::sync();
    Ok(content)
}

/// The median rates of a group and of the references, which take turns.
fn download_rates(references: &[Reference]) -> anyhow::Result<Vec<f64>> {
    let group = Members::start(&Setup::tftp())?;
    let tree = group.scratch().join("tree");
    let content = write_tree(&tree, DOWNLOADS)?;
    group.succeed(&["files", "import", &tree.to_string_lossy()])?;
    let mut servers = vec![(group.client_address()?, [0.0; ROUNDS])];
    for reference in references {
        content
            .chunks(FILE_BYTES)
            .enumerate()
            .try_for_each(|(number, bytes)| reference.put(&number.to_string(), bytes))?;
        servers.push((reference.address(), [0.0; ROUNDS]));
    }
    for round in 0..ROUNDS {
        for (server, rates) in &mut servers {
            let (urls, began) = (format!("tftp://{server}/[0-{}]", DOWNLOADS - 1), now());
            let output = Command::new("curl")
                .args(["-s", "--tftp-blksize", "1468", &urls])
                .output()?;
            rates[round] = DOWNLOADS as f64 / began.elapsed().as_secs_f64();
            ensure!(output.stdout == content, "{server} sent other bytes");
        }
    }
    Ok(servers
        .iter_mut()
        .map(|(_, rates)| *rates.select_nth_unstable_by(ROUNDS / 2, f64::total_cmp).1)
        .collect())
}

/// The time until all members are ready after an import, and that of three durable copies.
fn import_seconds(files: usize) -> anyhow::Result<[f64; 2]> {
    let group = Members::start(&Setup::tftp())?;
    let tree = group.scratch().join("tree");
    write_tree(&tree, files)?;
    let began = now();
    for copy in ["a", "b", "c"] {
        ensure!(
            Command::new("cp")
                .arg("-r")
                .args([&tree, &tree.with_extension(copy)])
                .status()?
                .success()
        );
    }
    rustix::fs::sync();
    let (copies, began) = (began.elapsed(), now());
    group.succeed(&["files", "import", &tree.to_string_lossy()])?;
    group.ready()?;
    Ok([began.elapsed().as_secs_f64(), copies.as_secs_f64()])
}
