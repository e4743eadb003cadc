//! Former names of public items, kept so that existing programs compile.

pub(crate) mod message {
    pub use crate::message::LineBuilder as Line;
}

impl crate::message::Sid {
    #[doc(hidden)]
    pub const NOBODY: Self = Self::NONE;
}

pub(crate) mod peer {
    pub use crate::peer::PeerRequest as Question;
}

pub(crate) mod server {
    pub use crate::server::{
        BackupKey as Keeper, HubAdmin as Desk, HubAdminError as DeskError, StatusCounters as Shown,
    };
}

pub(crate) mod state {
    pub use crate::state::ChatLine as Said;
}
