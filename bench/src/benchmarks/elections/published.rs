//! Election times that others have published.

/// A published cumulative distribution of election times.
pub(super) struct Published {
    /// The timeout setting, or the name of the system.
    pub(super) name: &'static str,
    /// Pairs of a fraction of the elections and the milliseconds within which they finished.
    pub(super) points: &'static [(f64, f64)],
}

/// Figure 16 of "In Search of an Understandable Consensus Algorithm" (Ongaro and Ousterhout, 2014), read from the drawing
/// of the same figure in Ongaro's thesis: five servers, 1,000 elections a line (150-150: 100).
pub(super) const PAPER: [Published; 6] = [
    Published {
        name: "150-150",
        points: &[(0.0, 9862.0), (0.1, 20e3), (0.5, 41e3), (0.9, 85e3), (1.0, 528e3)],
    },
    Published {
        name: "150-151",
        points: &[
            (0.0, 86.0),
            (0.1, 434.0),
            (0.5, 1198.0),
            (0.9, 3131.0),
            (0.99, 5980.0),
            (1.0, 8230.0),
        ],
    },
    Published {
        name: "150-155",
        points: &[
            (0.0, 85.0),
            (0.1, 119.0),
            (0.5, 287.0),
            (0.9, 606.0),
            (0.99, 1224.0),
            (1.0, 2142.0),
        ],
    },
    Published {
        name: "150-175",
        points: &[
            (0.0, 84.0),
            (0.1, 107.0),
            (0.5, 141.0),
            (0.9, 291.0),
            (0.99, 462.0),
            (1.0, 610.0),
        ],
    },
    Published {
        name: "150-200",
        points: &[
            (0.0, 87.0),
            (0.1, 110.0),
            (0.5, 146.0),
            (0.9, 193.0),
            (0.99, 345.0),
            (1.0, 512.0),
        ],
    },
    Published {
        name: "150-300",
        points: &[
            (0.0, 93.0),
            (0.1, 124.0),
            (0.5, 171.0),
            (0.9, 244.0),
            (0.99, 405.0),
            (1.0, 603.0),
        ],
    },
];
