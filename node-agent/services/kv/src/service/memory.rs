//! The memory at which the kernel would kill this process.

use std::path::Path;

use operator_api::Bytes;

/// The smallest limit of this process's control group and of those above it, or else the machine's memory.
pub(super) fn limit() -> Bytes {
    let groups = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let machine = rustix::system::sysinfo();
    #[allow(
        clippy::useless_conversion,
        reason = "the field has 32 bits on some architectures"
    )]
    let machine = Bytes(u64::from(machine.totalram) * u64::from(machine.mem_unit));
    limit_of(&groups, Path::new("/sys/fs/cgroup")).map_or(machine, |limit| limit.min(machine))
}

/// `groups` has a line `ID:CONTROLLERS:PATH` for each hierarchy (cgroups(7)). A container may see only its own group, at the root.
fn limit_of(groups: &str, mount: &Path) -> Option<Bytes> {
    let limits = groups.lines().filter_map(|line| {
        let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
        let (hierarchy, file) = match controllers {
            "" => (mount.to_owned(), "memory.max"),
            "memory" => (mount.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let read = |group| {
            std::fs::read_to_string(hierarchy.join(group).join(file))
                .ok()?
                .trim()
                .parse()
                .ok()
        };
        Path::new(path).ancestors().filter_map(read).min()
    });
    limits.min().map(Bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_the_smallest_on_the_way_to_the_root() {
        let mount = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("a/memory.max", "500\n"),
            ("a/b/memory.max", "max\n"),
            ("a/b/c/memory.max", "900\n"),
            ("memory/memory.limit_in_bytes", "300\n"),
        ] {
            let file = mount.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        }
        let limits = [
            "0::/a/b/c\n",
            "0::/other\n",
            "5:cpu:/a\n4:memory:/of/the/host\n0::/\n",
        ];
        assert_eq!(
            limits.map(|groups| limit_of(groups, mount.path())),
            [Some(Bytes(500)), None, Some(Bytes(300))]
        );
    }
}
