//! The steps with which a test on Kubernetes begins and ends.

use super::{Cluster, Namespace, Operator};

/// A test that runs in a new namespace, on a cluster that has the CRDs. It starts its groups with
/// [`Setup::pods`](crate::Setup::pods), or from manifests.
#[derive(Debug, Clone, Copy)]
#[must_use]
pub struct ClusterTest {
    name: &'static str,
    connect: fn() -> anyhow::Result<Cluster>,
}

impl ClusterTest {
    /// A test that stays in its namespace, whose name contains `name`. See [`Cluster::share`].
    pub const fn shared(name: &'static str) -> Self {
        Self {
            name,
            connect: Cluster::share,
        }
    }

    /// A test that needs the whole cluster for itself. See [`Cluster::connect`].
    pub const fn exclusive(name: &'static str) -> Self {
        Self {
            name,
            connect: Cluster::connect,
        }
    }

    /// Runs the test's body with an operator, which the body may drop or restart.
    ///
    /// The operator ends first, then the namespace, then the lock on the cluster. After an error or a panic, the
    /// namespace's objects and logs are printed before it is deleted.
    pub fn run(
        self,
        test: impl FnOnce(&Namespace<'_>, Operator) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        self.run_without_operator(|space| test(space, Operator::start(space)?))
    }

    /// Like [`Self::run`], for a test that starts its operator later or with other options.
    pub fn run_without_operator(
        self,
        test: impl FnOnce(&Namespace<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let cluster = (self.connect)()?;
        Operator::define(&cluster)?;
        let mut space = Namespace::new(&cluster, self.name)?;
        test(&space).inspect_err(|error| space.fail(error))
    }
}
