//! The last fault: one member of a whole group must be repaired, or join again.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt;
use rand::rngs::StdRng;

use crate::liveness::SLOW_DEADLINE;
use crate::member::Machine;
use crate::phases::Simulation;
use crate::world::{World, event};

/// How long the member is down, and the age of the image to which its disk is rolled back.
const AWHILE: Duration = Duration::from_secs(1);
/// The files that are rolled back together with the log.
const BESIDE_LOG: [&str; 2] = ["snapshot", "member.json"];

/// Empties, damages or rolls back one disk, or removes its member from the group.
pub(crate) fn harm_one_member(simulation: &mut Simulation<'_>, rng: &mut StdRng) -> anyhow::Result<()> {
    let world = simulation.world.clone();
    let is_settled = |world: &World| {
        world
            .machines
            .iter()
            .all(|machine| machine.is_intact())
            .then_some(())
    };
    simulation.until("all disks are intact", SLOW_DEADLINE, is_settled)?;
    let number = rng.random_range(0..world.machines.len());
    let machine = &world.machines[number];
    match rng.random_range(0..4) {
        0 => simulation.empty_disk(number, AWHILE),
        1 => {
            simulation.power_off(number, AWHILE);
            if machine.disk.damage(rng.random()) {
                event("a bit of its log flips");
            }
        }
        2 => {
            let image = tempfile::tempdir()?;
            fs::create_dir(image.path().join("log"))?;
            machine.disk.export(&image.path().join("log"))?;
            copy_beside_log(&machine.directory, image.path())?;
            simulation.pass(AWHILE)?;
            simulation.power_off(number, AWHILE);
            event("its disk is rolled back");
            roll_back(machine, image.path())?;
        }
        _ => {
            simulation.power_off(number, AWHILE);
            event("the leader is asked to remove it");
            let id = world.node_ids[number].load(Ordering::Relaxed);
            for other in &world.machines {
                other.spawn(move |inside| Box::pin(async move { drop(inside.node.remove(id).await) }));
            }
        }
    }
    machine.note_damage();
    simulation.until("the member is rebuilt", SLOW_DEADLINE, is_settled)
}

fn roll_back(machine: &Machine, image: &Path) -> std::io::Result<()> {
    copy_beside_log(image, &machine.directory)?;
    machine.disk.import(&image.join("log"))
}

fn copy_beside_log(from: &Path, to: &Path) -> std::io::Result<()> {
    for (from, to) in BESIDE_LOG.map(|name| (from.join(name), to.join(name))) {
        if from.exists() {
            fs::copy(from, to)?;
        } else if to.exists() {
            fs::remove_file(to)?;
        }
    }
    Ok(())
}
