//! Installs the Helm chart, in the version under test or in an earlier one.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, ensure};

use super::Namespace;
use super::cluster::{image, until_certain, variable};
use crate::program::source_root;

/// Name of the release: its objects are `q-quorate`.
const RELEASE: &str = "q";

/// A version of the product.
#[derive(Debug, Clone)]
pub struct Version {
    /// The folder with its sources.
    sources: PathBuf,
    /// Helm's arguments that name its chart.
    chart: Vec<String>,
    /// The chart's values for its images.
    images: Vec<String>,
}

impl Version {
    /// The version under test.
    pub fn present() -> anyhow::Result<Self> {
        Self::with(source_root().to_owned(), ["operator", "agent"])
    }

    /// The last release. Only `e2e/run long kubernetes` builds it.
    pub fn released() -> anyhow::Result<Self> {
        let sources = variable("QUORATE_RELEASED").context("QUORATE_RELEASED names no sources")?;
        Self::with(sources.into(), ["released_operator", "released_agent"])
    }

    /// The version under test, as `packaging/release` has pushed it to a registry without TLS. Its chart names the
    /// images.
    #[must_use]
    pub fn published(chart: &str, version: &str) -> Self {
        Self {
            sources: source_root().to_owned(),
            chart: [chart, "--version", version, "--plain-http"]
                .map(str::to_owned)
                .into(),
            images: Vec::new(),
        }
    }

    fn with(sources: PathBuf, [operator, agent]: [&str; 2]) -> anyhow::Result<Self> {
        let mut images = vec!["image.registry=docker.io".to_owned()];
        for (name, value) in [(operator, "operator"), (agent, "agent"), ("clients", "tests")] {
            let reference = image(name)?;
            let (repository, tag) = reference
                .strip_prefix("docker.io/")
                .and_then(|rest| rest.rsplit_once(':'))
                .with_context(|| format!("the image {reference} is not docker.io/NAME:TAG"))?;
            images.push(format!("{value}.image.repository={repository}"));
            images.push(format!("{value}.image.tag={tag}"));
        }
        let chart = vec![sources.join("charts/quorate").to_string_lossy().into_owned()];
        Ok(Self {
            sources,
            chart,
            images,
        })
    }

    fn path(&self, of: &str) -> String {
        self.sources.join(of).to_string_lossy().into_owned()
    }

    /// The path of this version's CRDs, for `kubectl`.
    #[must_use]
    pub fn crds(&self) -> String {
        self.path("crds")
    }
}

/// An installed chart. Dropping it uninstalls the chart and removes the CRDs.
#[derive(Debug)]
pub struct Release<'a> {
    space: &'a Namespace<'a>,
    version: Version,
    values: Vec<String>,
}

impl<'a> Release<'a> {
    /// Installs the chart and waits for the operators. The release adopts existing CRDs from another test or a user,
    /// even those of another version.
    pub fn install(space: &'a Namespace<'a>, version: Version, values: &[&str]) -> anyhow::Result<Self> {
        let release = Self {
            space,
            version,
            values: values.iter().map(|value| (*value).to_owned()).collect(),
        };
        let mut command = vec!["install"];
        // Helm 3 overwrites what others have applied, and does not know this flag.
        if !release.helm(&["version", "--short"])?.starts_with("v3.") {
            command.push("--force-conflicts");
        }
        release.apply(&command, &[])?;
        Ok(release)
    }

    /// `helm upgrade` with more values.
    pub fn upgrade(&self, values: &[&str]) -> anyhow::Result<()> {
        self.apply(&["upgrade"], values)
    }

    /// `helm upgrade` to another version.
    pub fn upgrade_to(&mut self, version: Version) -> anyhow::Result<()> {
        self.version = version;
        self.upgrade(&[])
    }

    fn apply(&self, command: &[&str], more: &[&str]) -> anyhow::Result<()> {
        let chart: Vec<_> = self.version.chart.iter().map(String::as_str).collect();
        // An upgrade also adopts the CRDs of kinds that the previous version lacked.
        let flags = ["--take-ownership", "--wait", "--timeout", "180s"];
        let mut arguments = [command, &[RELEASE], &chart, &flags].concat();
        let values = self.version.images.iter().chain(&self.values);
        for value in values.map(String::as_str).chain(more.iter().copied()) {
            // A tag may consist of digits alone, and `--set` makes a number of it.
            let set = if value.contains(".tag=") {
                "--set-string"
            } else {
                "--set"
            };
            arguments.extend([set, value]);
        }
        self.helm(&arguments).map(drop)
    }

    /// `helm rollback` to the first installation.
    pub fn roll_back(&self) -> anyhow::Result<()> {
        self.helm(&["rollback", RELEASE, "1", "--wait", "--timeout", "180s"])
            .map(drop)
    }

    /// `helm test`.
    pub fn test(&self) -> anyhow::Result<()> {
        self.helm(&["test", RELEASE, "--timeout", "240s"]).map(drop)
    }

    /// `helm uninstall`, without the resources.
    pub fn uninstall(&self) -> anyhow::Result<()> {
        self.helm(&["uninstall", RELEASE, "--ignore-not-found", "--wait"])
            .map(drop)
    }

    /// All objects of the release, as text.
    pub fn manifest(&self) -> anyhow::Result<String> {
        self.helm(&["get", "manifest", RELEASE])
    }

    /// Runs helm, retrying if one of its writes has an unknown outcome.
    fn helm(&self, arguments: &[&str]) -> anyhow::Result<String> {
        until_certain(|is_repeated| {
            if !is_repeated {
                return self.helm_once(arguments);
            }
            // Helm mistakes the record of an interrupted command for a running one, and then refuses all other
            // commands.
            let interrupted = "owner=helm,status in (pending-install,pending-upgrade,pending-rollback)";
            self.space
                .kubectl(&["delete", "secret", "--selector", interrupted])?;
            match arguments {
                ["install", rest @ ..] => self.helm_once(&[&["upgrade", "--install"], rest].concat()),
                _ => self.helm_once(arguments),
            }
        })
    }

    fn helm_once(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = Command::new("helm")
            .args(["--namespace", self.space.name()])
            .args(arguments)
            .output()
            .context("starting helm")?;
        let said = String::from_utf8_lossy(&output.stdout).into_owned();
        ensure!(
            output.status.success(),
            "helm {arguments:?}: {said}{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(said)
    }
}

impl Drop for Release<'_> {
    fn drop(&mut self) {
        // Delete the resources first, while the operators are still there to finalize them.
        let kinds = "tftpclusters,kvclusters,adchubs";
        let resources = ["delete", kinds, "--all", "--ignore-not-found", "--timeout=60s"];
        let crds = self.version.crds();
        let crds = ["delete", "-f", &crds, "--ignore-not-found", "--timeout=60s"];
        let ended = [
            self.space.kubectl(&resources).map(drop),
            self.uninstall(),
            self.space.kubectl(&crds).map(drop),
        ];
        for error in ended.into_iter().filter_map(Result::err) {
            eprintln!("{error:#}");
        }
    }
}
