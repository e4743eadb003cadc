//! Locates the binaries under test and third-party tools.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context, bail};

/// The agent under test. The tests of the agent's own package get the binary that cargo has built for them. All others get
/// `QUORATE_AGENT`, or else the release binary in the target directory that they were built in.
pub fn agent() -> anyhow::Result<PathBuf> {
    match std::env::var_os("CARGO_BIN_EXE_quorate-agent") {
        Some(built) => Ok(built.into()),
        None => release_program("quorate-agent", "QUORATE_AGENT"),
    }
}

/// A binary of ours: the one that the environment variable `named_by` names, else the release binary in the target
/// directory this test was built in. The gate names debug binaries; nothing falls back to one.
pub fn release_program(name: &str, named_by: &str) -> anyhow::Result<PathBuf> {
    #[expect(
        clippy::disallowed_methods,
        reason = "a test driver: the environment enters here"
    )]
    let named = std::env::var(named_by).ok().map(PathBuf::from);
    let path = match named {
        Some(path) => path,
        None => {
            let exe = std::env::current_exe().context("finding the running binary")?;
            let target = exe
                .ancestors()
                .find(|dir| {
                    ["debug", "release", "dist"]
                        .iter()
                        .any(|profile| dir.ends_with(profile))
                })
                .with_context(|| format!("{} is not in a cargo target directory", exe.display()))?;
            // Benchmarks use the optimised `dist` profile; tests use `release`, which builds faster.
            let profile = if target.ends_with("dist") {
                "dist"
            } else {
                "release"
            };
            target.with_file_name(profile).join(name)
        }
    };
    if !path.is_file() {
        bail!(
            "{} is missing: build it with `cargo build --release --bin {name}`, or name another with {named_by}",
            path.display()
        );
    }
    Ok(path)
}

/// Finds a third-party tool on the search path, or where `e2e/run` unpacks it.
pub fn stock(name: &str, package: &str) -> anyhow::Result<PathBuf> {
    let search = std::env::var_os("PATH").unwrap_or_default();
    let unpacked = tools().map(|tools| tools.join("usr/bin"));
    std::env::split_paths(&search)
        .chain(["/usr/sbin".into(), "/usr/local/sbin".into()])
        .chain(unpacked)
        .map(|dir| dir.join(name))
        .find(|path| path.is_file())
        .with_context(|| {
            format!("{name} is not installed: run `e2e/run`, or install the Debian package {package}")
        })
}

/// The agent under test, dynamically linked, so that it loads the libraries of `LD_PRELOAD`. Release binaries are static,
/// so the debug binary beside the running test stands in for one, unless `QUORATE_AGENT` names the agent.
pub fn dynamic_agent() -> anyhow::Result<PathBuf> {
    let mut path = agent()?;
    if std::env::var_os("QUORATE_AGENT").is_none() {
        path = path.with_file_name("../debug/quorate-agent");
    }
    let mut readelf = std::process::Command::new("readelf");
    readelf.arg("--program-headers").arg(&path);
    if !crate::process::run(readelf, None)?.contains("INTERP") {
        bail!(
            "{} is static: name a dynamically linked agent with QUORATE_AGENT",
            path.display()
        );
    }
    Ok(path)
}

/// A command that runs the agent with its wall clock off by `offset`, such as `+2h`.
pub fn agent_with_clock(offset: &str) -> anyhow::Result<Vec<std::ffi::OsString>> {
    Ok(vec![
        "env".into(),
        format!("LD_PRELOAD={}", libfaketime()?.display()).into(),
        format!("FAKETIME={offset}").into(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".into(),
        dynamic_agent()?.into(),
    ])
}

/// The library that gives a process another wall clock.
pub fn libfaketime() -> anyhow::Result<PathBuf> {
    let path = format!(
        "/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1",
        std::env::consts::ARCH
    );
    std::fs::canonicalize(path).context("libfaketime is not installed: run `e2e/run`")
}

/// The folder into which `e2e/run` unpacks the whole Debian package `package`, with those that it needs.
pub fn unpacked(package: &str) -> anyhow::Result<PathBuf> {
    tools()
        .map(|tools| tools.join(package))
        .filter(|folder| folder.is_dir())
        .with_context(|| format!("the package {package} is not unpacked: run `e2e/run`"))
}

/// The directory into which `e2e/run` unpacks Debian packages.
#[must_use]
pub fn tools() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_CACHE_HOME").filter(|folder| !folder.is_empty());
    let cache = named.map(PathBuf::from);
    let cache = cache.or_else(|| Some(std::env::home_dir()?.join(".cache")))?;
    Some(cache.join("quorate/tools"))
}

/// The root of the source tree that this process was started in.
///
/// # Panics
/// When it was started elsewhere. The build location is not used, because another checkout may have built the binary.
#[must_use]
pub fn source_root() -> &'static Path {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        let here = std::env::current_dir().expect("the working directory exists");
        let root = here
            .ancestors()
            .find(|folder| folder.join("Cargo.lock").is_file());
        root.expect("start this program in the source tree").to_owned()
    });
    &ROOT
}

/// The code blocks in `language` of the guide `docs/guides/NAME.md`, for tests that follow it literally.
pub fn guide_blocks(name: &str, language: &str) -> anyhow::Result<Vec<String>> {
    let guide = std::fs::read_to_string(source_root().join(format!("docs/guides/{name}.md")))?;
    let blocks = guide.split("```").skip(1).step_by(2);
    let blocks = blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'));
    Ok(blocks.map(str::to_owned).collect())
}
