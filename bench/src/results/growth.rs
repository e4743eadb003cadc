//! Results of the growth benchmark.

use serde::{Deserialize, Serialize};

use super::Summary;
use super::figures::Figures;

/// One kind of work at two sizes.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Case {
    pub(crate) name: String,
    /// The members' CPU time in milliseconds, at the usual size and with each number ten times as large.
    pub(crate) cpu_ms: [f64; 2],
}

impl Summary for Vec<Case> {
    const NAME: &'static str = "growth";

    fn figures(&self) -> Figures {
        let mut figures = Figures::new(&["CPU time, ms", "usual", "ten times", "ratio"]);
        for Case {
            name,
            cpu_ms: [usual, large],
        } in self
        {
            figures.row(name, vec![Some(*usual), Some(*large), Some(large / usual)]);
        }
        figures
    }
}
