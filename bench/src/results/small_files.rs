//! Results with many small files.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;

/// The results of one run.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Results {
    /// Downloads per second, one after the other.
    pub(crate) rate: f64,
    /// The same for other servers, by name.
    pub(crate) other_rates: BTreeMap<String, f64>,
    /// By the number of files: the seconds of an import, and of three copies and a `sync`.
    pub(crate) imports: BTreeMap<usize, [f64; 2]>,
}

impl Summary for Results {
    const NAME: &'static str = "small-files";

    fn figures(&self) -> Figures {
        let mut figures = Figures::beside("other", "3 members, files of 3 KB");
        for (name, rate) in &self.other_rates {
            figures.pair(
                format!("downloads/s, beside {name}"),
                Some(self.rate),
                Some(*rate),
            );
        }
        for (files, [import, copies]) in &self.imports {
            figures.pair(
                format!("import of {files} files, beside `cp -r`, s"),
                Some(*import),
                Some(*copies),
            );
        }
        figures
    }
}
