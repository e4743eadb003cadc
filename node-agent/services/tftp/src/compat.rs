//! Former names of public items, kept so that dependent code still compiles. Each module re-exports its own.

pub use crate::server::{ExplainCacheMiss as Absent, HttpServer as Web};

pub(crate) mod files {
    pub use crate::files::{
        ContentRestorer as Restored, ExpectedContent as Promised, FileCacheOptions as CacheTerms,
        FileCacheStatus as Progress, FileUpstream as Line,
    };
}

pub(crate) mod names {
    pub use crate::names::{Resolution as Named, RuleSettings as Terms};
}

pub(crate) mod map_file {
    pub use crate::names::map_file::{NameRequest as Asked, RemapError as Refused};
}

pub(crate) mod transfer {
    pub use crate::transfer::{DownloadParams as Terms, ResumeState as Known};
}

pub(crate) mod upload {
    pub use crate::upload::UploadParams as Terms;
}
