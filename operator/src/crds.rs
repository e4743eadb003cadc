//! Generates the CRD files.
//!
//! What `kube` and `schemars` derive is nearly right. [`convention`] adjusts it to the Kubernetes API conventions and
//! to what the API server accepts.

mod convention;
mod install;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::CustomResourceExt as _;
use operator_api::resources::{BootDevice, BootProfile, KvUser, QuorateBackup, QuorateRestore};
use serde_json::Value;

use crate::kinds::{self, Group};
pub(crate) use install::install;

/// The CRDs of all kinds.
fn crds() -> Vec<CustomResourceDefinition> {
    struct CrdCollector(Vec<CustomResourceDefinition>);
    impl kinds::Visitor for CrdCollector {
        fn visit<K: Group>(&mut self) {
            let mut crd = K::crd();
            // The derived title is the name of the Rust type, and generators of clients name their types after it.
            let schemas = crd
                .spec
                .versions
                .iter_mut()
                .filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut());
            schemas.for_each(|schema| schema.title = Some(crd.spec.names.kind.clone()));
            self.0.push(crd);
        }
    }
    let mut crds = CrdCollector(Vec::new());
    kinds::each(&mut crds);
    crds.0.extend([
        QuorateBackup::crd(),
        QuorateRestore::crd(),
        BootProfile::crd(),
        BootDevice::crd(),
        KvUser::crd(),
    ]);
    crds.0
}

/// The text of each file, by its name.
fn files() -> anyhow::Result<BTreeMap<String, String>> {
    let mut files = BTreeMap::new();
    for crd in crds() {
        let plural = crd.spec.names.plural.clone();
        let mut value = serde_json::to_value(crd).context("writing a CRD as JSON")?;
        convention::apply(&mut value);
        let yaml = serde_yaml::to_string(&value).context("writing a CRD as YAML")?;
        files.insert(format!("{plural}.yaml"), format!("{HEADER}{yaml}"));
    }
    Ok(files)
}

/// Writes every CRD into the directory `out`.
pub(crate) fn write(out: &Path) -> anyhow::Result<()> {
    std::fs::create_dir_all(out).with_context(|| format!("making {}", out.display()))?;
    for (name, text) in files()? {
        let path = out.join(name);
        std::fs::write(&path, text).with_context(|| format!("writing {}", path.display()))?;
    }
    Ok(())
}

/// The schema of a CRD's only version.
fn schema(crd: &mut Value) -> Option<&mut Value> {
    crd.pointer_mut("/spec/versions/0/schema/openAPIV3Schema")
}

const HEADER: &str = "# Written by `quorate-operator crds`. Do not edit: change api/src instead.\n";

#[cfg(test)]
mod tests;
