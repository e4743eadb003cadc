//! Former names of public items, kept so that existing programs compile.

pub(crate) mod certificate {
    pub use crate::certificate::Validity as Life;
}
