//! Former names of public items, and the modules that offer them beside the present ones.

#[doc(hidden)]
pub use crate::server::{ExplainCacheMiss as Absent, HttpServer as Web};

/// The group's files.
pub mod files {
    pub use tftp_files::files::*;
    #[doc(hidden)]
    pub use tftp_files::files::{
        ContentRestorer as Restored, ExpectedContent as Promised, FileCacheOptions as CacheTerms,
        FileCacheStatus as Progress, FileUpstream as Line,
    };
}

/// Rules that map a requested name to a file.
pub mod names {
    pub use tftp_rules::names::*;
    #[doc(hidden)]
    pub use tftp_rules::names::{Resolution as Named, RuleSettings as Terms};

    /// The map file of tftpd-hpa.
    pub mod map_file {
        pub use tftp_rules::names::map_file::*;
        #[doc(hidden)]
        pub use tftp_rules::names::map_file::{NameRequest as Asked, RemapError as Refused};
    }
}

/// The state machine of one download.
pub mod transfer {
    pub use tftp_protocol::transfer::*;
    #[doc(hidden)]
    pub use tftp_protocol::transfer::{DownloadParams as Terms, ResumeState as Known};
}

/// The state machine of one upload.
pub mod upload {
    #[doc(hidden)]
    pub use tftp_protocol::upload::UploadParams as Terms;
    pub use tftp_protocol::upload::*;
}
