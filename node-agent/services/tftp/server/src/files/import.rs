//! Scans a directory tree for files to import. Does blocking I/O.
//!
//! An entry that cannot be served never fails the scan: it is reported as skipped, with the reason.

use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fs, io};

use rustix::fs::{Mode, OFlags, ResolveFlags};
use tftp_core::path::{FilePath, without_end_option};

/// Maximum number of files, and of directories, in one import. A larger tree probably means that the path is wrong.
pub const IMPORT_FILES_MAX: usize = 1_000_000;

/// Maximum nesting depth of directories.
const DEPTH_MAX: usize = 32;

/// The result of scanning a directory.
#[derive(Debug, Default)]
pub struct Import {
    /// The files to import, sorted by path.
    pub files: Vec<ImportedFile>,
    /// The entries that cannot be imported, to be shown as warnings.
    pub skipped: Vec<Skipped>,
    /// Relative paths of the entries that exist but could not be read, for example because of permissions, a disk error
    /// or an unreachable file server. Nothing is known about them or anything below them. They are also in `skipped`.
    pub unread: Vec<String>,
    /// The number of skipped links to a directory that contains them. Other servers serve files through those.
    pub loops: usize,
}

impl Import {
    /// Whether the directory definitely has no file `name`. Returns false if the file, or a directory on its path,
    /// could not be read.
    #[must_use]
    pub fn lacks(&self, name: &str) -> bool {
        let is_found = self.files.binary_search_by(|file| file.path.as_str().cmp(name));
        let is_below = |unread: &String| {
            let rest = name.strip_prefix(unread.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        is_found.is_err() && !self.unread.iter().any(is_below)
    }
}

/// A file found by the scan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ImportedFile {
    /// The name under which the group will serve the file.
    pub path: FilePath,
    /// The file's canonical path on disk, inside the scanned directory.
    pub source: PathBuf,
    /// The file's size in bytes at the time of the scan.
    pub size: u64,
}

/// A directory entry that is not imported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// Path of the file or directory that was found.
    pub source: PathBuf,
    /// A human-readable reason for skipping the entry.
    pub reason: String,
}

/// Why a directory cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The directory cannot be read.
    #[error("could not read directory {dir}")]
    Read {
        /// The directory that was to be imported.
        dir: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The directory holds more than [`IMPORT_FILES_MAX`] files or directories.
    #[error("{dir} holds more than {IMPORT_FILES_MAX} files or directories: is it the right directory?")]
    TooManyFiles {
        /// The directory that was to be imported.
        dir: PathBuf,
    },
}

/// Finds all regular files below `dir`. Blocks. Symbolic links resolve as in a chroot, unless they lead into `dir`
/// without one. The target is then also listed under the link's name.
///
/// # Errors
/// When `dir` cannot be read or holds too many files. Errors of single entries are reported in [`Import::skipped`].
pub fn import(dir: &Path) -> Result<Import, ImportError> {
    let unreadable = |source| ImportError::Read {
        dir: dir.to_owned(),
        source,
    };
    let root = fs::canonicalize(dir).map_err(unreadable)?;
    let first = Directory {
        path: root.clone(),
        name: String::new(),
        parent: None,
    };
    let mut walk = Walk {
        root,
        found: Import::default(),
    };
    let mut waiting = vec![Rc::new(first)];
    let mut directories = 0;
    while let Some(directory) = waiting.pop() {
        directories += 1;
        let entries = fs::read_dir(&directory.path).and_then(Iterator::collect::<io::Result<Vec<_>>>);
        match entries {
            Ok(entries) => waiting.extend(
                entries
                    .iter()
                    .filter_map(|entry| walk.visit(&entry.path(), &directory))
                    .map(Rc::new),
            ),
            Err(error) if directory.parent.is_none() => return Err(unreadable(error)),
            Err(error) => {
                let reason = walk.unreadable(&directory.name, &error);
                walk.skip(&directory.path, reason);
            }
        }
        // Directories count too, because symbolic links between them can create many paths to few files.
        if walk.found.files.len() > IMPORT_FILES_MAX || directories > IMPORT_FILES_MAX {
            return Err(ImportError::TooManyFiles { dir: dir.to_owned() });
        }
    }
    let mut found = walk.found;
    found.files.sort_by(|left, right| left.path.cmp(&right.path));
    // A name that is not UTF-8 can equal another once it is escaped.
    found.files.dedup_by(|left, right| left.path == right.path);
    found
        .skipped
        .sort_by(|left, right| left.source.cmp(&right.source));
    found.unread.sort();
    Ok(found)
}

/// A directory that is queued for scanning.
struct Directory {
    /// The canonical path of the directory.
    path: PathBuf,
    /// The directory's name in the import, including the names of links that led to it. Empty for the root.
    name: String,
    /// The directory in which this one, or the link to it, was found.
    parent: Option<Rc<Directory>>,
}

impl Directory {
    /// Iterates from this directory up to the root of the scan.
    fn ancestors(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |directory| directory.parent.as_deref())
    }
}

struct Walk {
    root: PathBuf,
    found: Import,
}

impl Walk {
    /// Records a file, or returns a subdirectory to scan.
    fn visit(&mut self, source: &Path, parent: &Rc<Directory>) -> Option<Directory> {
        let examined = self.examine(source, parent);
        examined.unwrap_or_else(|reason| {
            self.skip(source, reason);
            None
        })
    }

    fn examine(&mut self, source: &Path, parent: &Rc<Directory>) -> Result<Option<Directory>, String> {
        let segment = &*base::bytes::escape(source.file_name().unwrap_or_default().as_encoded_bytes());
        if is_of_kubelet(segment) {
            return Ok(None);
        }
        if segment.starts_with("..") {
            return Err("its name begins with two dots".into());
        }
        if without_end_option(segment) != segment {
            return Err("its name ends with the byte 0xFF, which is ignored in requests".into());
        }
        if is_of_editor(segment) {
            return Err("it is an editor's swap or backup file".into());
        }
        if segment.contains('\\') {
            return Err("its name contains a backslash, which clients use as a path separator".into());
        }
        let name = if parent.name.is_empty() {
            segment.to_owned()
        } else {
            format!("{}/{segment}", parent.name)
        };
        let path = FilePath::try_new(&name).map_err(|error| error.to_string())?;
        let target = match fs::canonicalize(source) {
            // Compare path components, not strings: `/var/data-private` is not inside `/var/data`.
            Ok(target) if target.starts_with(&self.root) => target,
            Ok(_) => self
                .in_chroot(source)
                .ok_or("it is a symbolic link that leads outside")?,
            Err(error) => self
                .in_chroot(source)
                .ok_or_else(|| self.unreadable(&name, &error))?,
        };
        let metadata = fs::metadata(&target).map_err(|error| self.unreadable(&name, &error))?;
        ensure_public(&target, &metadata)?;
        // A link can lead into a directory that the scan skips.
        if target != source {
            let root = self.root.clone();
            let is_below_root = |above: &&Path| *above != root && above.starts_with(&root);
            for directory in target.ancestors().skip(1).take_while(is_below_root) {
                let metadata = fs::metadata(directory).map_err(|error| self.unreadable(&name, &error))?;
                ensure_public(directory, &metadata)?;
            }
        }
        if metadata.is_dir() {
            // Following a link to an ancestor would loop forever.
            if parent
                .ancestors()
                .any(|directory| directory.path.starts_with(&target))
            {
                self.found.loops += 1;
                return Err(self.rule_for_loop(&name, &target));
            }
            if parent.ancestors().count() >= DEPTH_MAX {
                return Err(format!("it is more than {DEPTH_MAX} directories deep"));
            }
            return Ok(Some(Directory {
                path: target,
                name,
                parent: Some(Rc::clone(parent)),
            }));
        }
        if !metadata.is_file() {
            return Err("it is not a regular file".into());
        }
        let (source, size) = (target, metadata.len());
        self.found.files.push(ImportedFile { path, source, size });
        Ok(None)
    }

    /// What a path leads to if the scanned directory is the root, as for `tftpd-hpa --secure`.
    fn in_chroot(&self, source: &Path) -> Option<PathBuf> {
        let (root, inside) = (
            fs::File::open(&self.root).ok()?,
            source.strip_prefix(&self.root).ok()?,
        );
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let found = rustix::fs::openat2(root, inside, flags, Mode::empty(), ResolveFlags::IN_ROOT).ok()?;
        let target = fs::read_link(format!("/proc/self/fd/{}", found.as_raw_fd())).ok()?;
        target.starts_with(&self.root).then_some(target)
    }

    /// Copies under the link's name would double the files, and evade the rules that protect them.
    fn rule_for_loop(&self, name: &str, target: &Path) -> String {
        let inside = target.strip_prefix(&self.root).unwrap_or(target).join("");
        let rule = serde_json::json!({"pattern": format!("^{}/", regex_syntax::escape(name)), "to": [inside.to_string_lossy()]});
        format!(
            "it is a symbolic link to a directory that contains it: replace it with the rule {rule} in `names`"
        )
    }

    /// The reason to skip an entry after this error. Notes it as unread, unless it is known to be no file.
    fn unreadable(&mut self, name: &str, error: &io::Error) -> String {
        if error.kind() == io::ErrorKind::NotFound {
            return "it was just removed, or is a dangling symbolic link".to_owned();
        }
        if error.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error()) {
            return "it is a symbolic link loop".to_owned();
        }
        self.found.unread.push(name.to_owned());
        error.to_string()
    }

    fn skip(&mut self, source: &Path, reason: String) {
        let source = source.to_owned();
        self.found.skipped.push(Skipped { source, reason });
    }
}

/// Fails for what is not meant for every client. Like tftpd-hpa, this goes by the permissions of other users.
fn ensure_public(path: &Path, metadata: &fs::Metadata) -> Result<(), &'static str> {
    match (metadata.is_dir(), metadata.mode()) {
        _ if path.ends_with(".git") => Err("it belongs to a Git repository's metadata"),
        (true, mode) if mode & 0o001 == 0 => {
            Err("not everyone may enter its directory; `chmod o+x` publishes it")
        }
        (false, mode) if metadata.is_file() && mode & 0o004 == 0 => {
            Err("not everyone may read it; `chmod o+r` publishes it")
        }
        _ => Ok(()),
    }
}

/// Whether vim, nano or Emacs uses this name for a copy of a file. The copy would evade a rule that refuses the file.
fn is_of_editor(segment: &str) -> bool {
    let is_swap_file = matches!(
        segment.as_bytes(),
        [b'.', .., b'.', b's', b'w', b'a'..=b'p' | b'x']
    );
    is_swap_file
        || matches!(
            segment.as_bytes(),
            [b'.', b'#', ..] | [b'#', .., b'#'] | [_, .., b'~']
        )
}

/// Whether the name is internal to the kubelet. The kubelet stores a mounted ConfigMap in `..2026_11_21_…` behind the
/// link `..data`, and adds one link per file next to it. The scan finds the files through those per-file links.
fn is_of_kubelet(segment: &str) -> bool {
    let dated = segment.strip_prefix("..");
    let is_dated = dated.is_some_and(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    is_dated || matches!(segment, "..data" | "..data_tmp")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    use super::*;

    #[test]
    fn private_files_and_git_metadata_are_skipped_and_named_also_behind_a_link() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        for name in ["open/a", "open/key", "closed/a", ".git/config", "module/.git"] {
            fs::create_dir_all(at(name).parent().unwrap()).unwrap();
            fs::write(at(name), "").unwrap();
            symlink(name, at(&format!("to-{}", name.replace('/', "-")))).unwrap();
        }
        for (name, mode) in [("", 0o700), ("open/key", 0o640), ("closed", 0o750)] {
            fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        let found = import(dir.path()).unwrap();
        let files = Vec::from_iter(found.files.iter().map(|file| file.path.as_str()));
        assert_eq!(files, ["open/a", "to-open-a"]);
        assert_eq!(found.skipped.len(), 8, "{:?}", found.skipped);
        assert!(
            found.lacks("open/key"),
            "a source must withdraw a file that became private"
        );
    }

    #[test]
    fn files_are_found_and_links_stay_inside() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("data");
        let outside = dir.path().join("data-private");
        for made in [root.join("boot/deep"), outside.clone()] {
            fs::create_dir_all(made).unwrap();
        }
        fs::write(outside.join("secret"), "secret").unwrap();
        fs::write(root.join("a"), "aa").unwrap();
        fs::write(root.join("boot/deep/b"), "bbb").unwrap();
        fs::write(root.join("back\\slash"), "").unwrap();
        symlink("boot/deep/b", root.join("link")).unwrap();
        symlink("boot", root.join("boot-2")).unwrap();
        symlink("/boot/deep/b", root.join("rooted")).unwrap();
        symlink(outside.join("secret"), root.join("leak")).unwrap();
        symlink(&outside, root.join("leaks")).unwrap();
        symlink("..", root.join("boot/up")).unwrap();
        symlink("nowhere", root.join("dangling")).unwrap();

        let found = import(&root).unwrap();
        let files: Vec<_> = found
            .files
            .iter()
            .map(|file| (file.path.as_str(), file.size))
            .collect();
        assert_eq!(
            files,
            [
                ("a", 2),
                ("boot-2/deep/b", 3),
                ("boot/deep/b", 3),
                ("link", 3),
                ("rooted", 3)
            ]
        );
        let skipped: Vec<_> = found
            .skipped
            .iter()
            .map(|skipped| {
                (
                    skipped.source.file_name().unwrap().to_str().unwrap(),
                    skipped.reason.as_str(),
                )
            })
            .collect();
        let outside = "it is a symbolic link that leads outside";
        let around = r#"it is a symbolic link to a directory that contains it: replace it with the rule {"pattern":"^boot/up/","to":[""]} in `names`"#;
        assert_eq!(skipped.len(), 6, "{skipped:?}");
        for expected in [("leak", outside), ("leaks", outside), ("up", around)] {
            assert!(skipped.contains(&expected), "{expected:?} in {skipped:?}");
        }
    }

    #[test]
    fn links_that_go_round_end() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a", "b"] {
            fs::create_dir(dir.path().join(name)).unwrap();
        }
        symlink("../b", dir.path().join("a/to-b")).unwrap();
        symlink("../a", dir.path().join("b/to-a")).unwrap();
        let found = import(dir.path()).unwrap();
        assert!(found.files.is_empty());
        assert_eq!(found.skipped.len(), 2, "{found:?}");
        for skipped in &found.skipped {
            assert!(skipped.reason.contains("contains it"), "{skipped:?}");
        }
    }

    /// The layout of Debian's netboot tree, where the boot loader and its menu are reachable only through symbolic
    /// links.
    #[test]
    fn boot_loader_behind_a_link_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let loader = dir.path().join("debian-installer/amd64");
        fs::create_dir_all(loader.join("pxelinux.cfg")).unwrap();
        fs::write(loader.join("pxelinux.0"), "loader").unwrap();
        fs::write(loader.join("pxelinux.cfg/default"), "menu").unwrap();
        for name in ["pxelinux.0", "pxelinux.cfg"] {
            symlink(
                Path::new("debian-installer/amd64").join(name),
                dir.path().join(name),
            )
            .unwrap();
        }
        let found = import(dir.path()).unwrap();
        let names: Vec<_> = found.files.iter().map(|file| file.path.as_str()).collect();
        let real = "debian-installer/amd64/pxelinux";
        assert_eq!(
            names,
            [
                &format!("{real}.0"),
                &format!("{real}.cfg/default"),
                "pxelinux.0",
                "pxelinux.cfg/default"
            ]
        );
        assert!(found.skipped.is_empty(), "{found:?}");
    }

    #[test]
    fn odd_names_are_left_out_one_by_one() {
        let dir = tempfile::tempdir().unwrap();
        let odd: [&[u8]; 8] = [
            b".phones.json.swp",
            b"phones.json~",
            b"#phones.json#",
            b"netboot.kpxe\xff",
            b"tab\tx",
            b"line\nbreak",
            b"C:\\boot",
            b"..hidden",
        ];
        for name in odd.into_iter().chain([b".caf\xe9~1".as_slice()]) {
            fs::write(dir.path().join(OsStr::from_bytes(name)), "").unwrap();
        }
        let found = import(dir.path()).unwrap();
        assert_eq!(found.files.len(), 1, "{found:?}");
        assert_eq!(found.files[0].path.as_str(), ".caf\u{10fee9}~1");
        assert_eq!(found.skipped.len(), odd.len(), "{found:?}");
        assert!(found.unread.is_empty(), "{found:?}");
    }

    #[test]
    fn missing_directory_is_named() {
        let error = import(Path::new("/nonexistent/tftp")).unwrap_err();
        assert!(error.to_string().contains("/nonexistent/tftp"), "{error}");
    }
}
