//! TFTP data of every kind: files from each source, and an unfinished transfer.

use std::fs;

use anyhow::{Context, ensure};

use crate::clock::DEADLINE;
use crate::data::random_bytes;
use crate::raw::RawClient;
use crate::wire::{ack, request};
use crate::{Client, Group};

/// Names of the stored files, and the seeds of their random content.
const PUT: (&str, u64) = ("boot/loader.bin", 1);
const REPLACED: (&str, u64) = ("boot/kernel", 2);
const UPLOADED: (&str, u64) = ("uploads/switch.cfg", 3);
const FILE_BYTES: usize = 20_000;

/// Puts, replaces, removes and uploads one file each, and starts a transfer that is never finished.
pub fn store_tftp(group: &Group) -> anyhow::Result<()> {
    group.put(PUT.0, &random_bytes(PUT.1, FILE_BYTES))?;
    group.put("boot/old", b"old")?;
    group.succeed(&["files", "rm", "boot/old"])?;
    group.put(REPLACED.0, b"a first version")?;
    group.put(REPLACED.0, &random_bytes(REPLACED.1, FILE_BYTES))?;
    let local = group.scratch().join("switch.cfg");
    fs::write(&local, random_bytes(UPLOADED.1, FILE_BYTES)).context("writing the file to upload")?;
    Client::Curl { block_size: 512 }.upload(group.tftp_port(), &local, UPLOADED.0, DEADLINE)?;
    ensure!(
        group.get(UPLOADED.0)?.len() == FILE_BYTES,
        "the upload is not stored"
    );
    begin_download(group, PUT.0)
}

/// Leaves an unfinished download of a removed file in the log. From log format 10 on, a small one is only in memory.
pub fn leave_large_download(group: &Group) -> anyhow::Result<()> {
    group.put("large", &vec![0; 300_000])?;
    begin_download(group, "large")?;
    group.succeed(&["files", "rm", "large"]).map(drop)
}

fn begin_download(group: &Group, name: &str) -> anyhow::Result<()> {
    let mut client = RawClient::connect(group.tftp_port())?;
    client.ask(&request(1, name, "octet", &[("blksize", "1000"), ("tsize", "0")]))?;
    client.ask(&ack(0))?;
    client.ask(&ack(1))?;
    Ok(())
}

/// Checks for the files that [`store_tftp`] stored, and downloads one.
pub fn check_tftp(group: &Group) -> anyhow::Result<()> {
    for (name, seed) in [PUT, REPLACED, UPLOADED] {
        ensure!(
            group.get(name)? == random_bytes(seed, FILE_BYTES),
            "{name} differs"
        );
    }
    ensure!(
        group.ls()?.len() == 3,
        "there are other files than were stored: {:?}",
        group.ls()?
    );
    let (local, content) = (group.scratch().join("loader"), random_bytes(PUT.1, FILE_BYTES));
    Client::TftpHpa.fetch(group.tftp_port(), PUT.0, &local, &content, DEADLINE)
}
