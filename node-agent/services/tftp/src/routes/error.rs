//! Why a request about files or the trash was not served.

use axum::http::StatusCode;
use member::admin::ErrorResponse;
use replication::NodeId;

/// Why a file request was not served.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FileError {
    /// This member is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<NodeId>,
    },
    /// No file has this name.
    #[error("there is no file `{0}`")]
    NotFound(String),
    /// The path cannot name a file, for this reason.
    #[error("{0}")]
    InvalidPath(String),
    /// The file came from another source or a manual upload, so this source may not change it.
    #[error("this file source may not change `{0}`: the file was uploaded manually or by another source")]
    OfAnother(String),
    /// An edge cache changes no file.
    #[error("this is an edge cache: change files at a member of its group")]
    OfGroup,
    /// The request does not apply to the group's present state, for this reason.
    #[error("{0}")]
    Inapplicable(String),
    /// The body was truncated, or its length differs from the announced one. The text says which.
    #[error("{0}")]
    BodyBroken(String),
    /// A limit of the group is reached, or the disk is full. The text says which.
    #[error("{0}")]
    Full(String),
    /// It is unknown whether the change was stored. The request is safe to retry.
    #[error("whether the change was stored is not known: retry the request")]
    OutcomeUnknown,
    /// The member is shutting down.
    #[error("this member is stopping; retry at another one")]
    Stopping,
    /// The member's own disk or its peers failed. The text says how.
    #[error("{0}")]
    Unavailable(String),
}

impl From<FileError> for ErrorResponse {
    fn from(error: FileError) -> Self {
        let status = match &error {
            FileError::NotLeader { leader } => return Self::NotLeader(*leader),
            FileError::NotFound(_) => StatusCode::NOT_FOUND,
            FileError::InvalidPath(_) | FileError::BodyBroken(_) => StatusCode::BAD_REQUEST,
            FileError::OfAnother(_) | FileError::OfGroup | FileError::Inapplicable(_) => StatusCode::CONFLICT,
            FileError::Full(_) => StatusCode::INSUFFICIENT_STORAGE,
            FileError::OutcomeUnknown | FileError::Stopping | FileError::Unavailable(_) => {
                StatusCode::SERVICE_UNAVAILABLE
            }
        };
        Self::new(status, error.to_string())
    }
}
