//! Members join, leave and transfer leadership during downloads, and every client still gets the correct file.

use e2e::data::MIB;
use e2e::group::detail;
use e2e::scenario::{DOWNLOAD_WITHIN, disturbed_download, disturbed_download_without_proxy, serve};
use e2e::{Client, Group, Site as _};

const IMAGE_BYTES: usize = 24 * MIB;

#[test]
fn leadership_that_moves_again_and_again_disturbs_no_download() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 1, IMAGE_BYTES)?;
    // Clients with large blocks and windows are done before leadership has moved twice.
    let slow = Client::USUAL
        .into_iter()
        .filter(|client| client.block_size() == 512);
    for client in slow {
        group.all_ready()?;
        let transfer = || group.leader().and_then(|_| group.transfer());
        let mut moves = [transfer; 4];
        let parts = (1_u32..).map(|part| f64::from(part) / 6.0);
        let mut moves: Vec<_> = parts.zip(moves.iter_mut().map(|each| each as _)).collect();
        disturbed_download(&group, client, "image.bin", &content, &mut moves)?;
    }
    Ok(())
}

#[test]
fn member_that_is_removed_during_a_download_comes_back_as_another() -> anyhow::Result<()> {
    let group = Group::start()?;
    let content = serve(&group, "image.bin", 2, IMAGE_BYTES)?;
    for client in [Client::TftpHpa, Client::Curl { block_size: 512 }] {
        let leader = group.all_ready()?;
        let members = &detail(&leader)?.members;
        let other = members
            .iter()
            .find(|member| Some(member.node_id) != leader.node_id);
        let id = other.unwrap().node_id;
        let remove = || group.cli(&format!("members remove {id}")).map(drop);
        disturbed_download_without_proxy(&group, client, "image.bin", &content, remove)?;
        let leader = group.all_ready()?;
        let members = &detail(&leader)?.members;
        assert!(
            members.iter().all(|member| member.node_id != id),
            "node id {id} is used again"
        );
    }
    Ok(())
}

#[test]
fn group_grows_and_shrinks_on_the_same_directory_while_a_client_downloads() -> anyhow::Result<()> {
    let mut group = Group::start()?;
    let content = serve(&group, "image.bin", 3, IMAGE_BYTES)?;
    for replicas in [5, 3] {
        let mut download = group.start_download(Client::Atftp, "image.bin")?;
        group.restart_with(replicas)?;
        download.ends_identical(&content, DOWNLOAD_WITHIN)?;
        assert_eq!(group.get("image.bin")?, content);
    }
    Ok(())
}
