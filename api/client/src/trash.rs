//! Requests about a TFTP group's trash, and about sources that differ from its files. All go to the leader.

use hyper::Method;
use operator_api::admin::trash::{TrashQuery, TrashSelection, TrashedFile, Undeleted};

use crate::{AdminClient, Body, ClientError, MESSAGE_BYTES_MAX, encoded};

impl AdminClient {
    /// `GET /v1/trash`: one page of the trash.
    pub async fn trash(&self, query: &TrashQuery) -> Result<Vec<TrashedFile>, ClientError> {
        let query = format!("?after={}&prefix={}", query.after, encoded(&query.prefix));
        let request = self.request_with(Method::GET, &["v1", "trash"], &query)?;
        self.json(self.send(request, Body::new("")).await?, MESSAGE_BYTES_MAX)
            .await
    }

    /// `POST /v1/trash/undelete`: makes versions in the trash the current ones.
    pub async fn undelete(&self, body: &TrashSelection) -> Result<Undeleted, ClientError> {
        self.json(
            self.post(&["v1", "trash", "undelete"], body).await?,
            MESSAGE_BYTES_MAX,
        )
        .await
    }

    /// `POST /v1/trash/purge`: deletes versions in the trash for good.
    pub async fn purge(&self, body: &TrashSelection) -> Result<(), ClientError> {
        self.post(&["v1", "trash", "purge"], body).await.map(drop)
    }

    /// `GET /v1/sources/NAME/locations`: the IDs of the directories in which a source has seen the group's files.
    pub async fn source_locations(&self, name: &str) -> Result<Vec<String>, ClientError> {
        let request = self.request_with(Method::GET, &["v1", "sources", name, "locations"], "")?;
        self.json(self.send(request, Body::new("")).await?, MESSAGE_BYTES_MAX)
            .await
    }

    /// `GET /v1/sources/NAME/imported`: whether the leader has imported all files of a source.
    pub async fn is_source_imported(&self, name: &str) -> Result<bool, ClientError> {
        self.get(&["v1", "sources", name, "imported"], MESSAGE_BYTES_MAX)
            .await
    }

    /// `POST /v1/sources/NAME/accept`: lets a source remove and replace the files that it has not seen.
    pub async fn accept_source(&self, name: &str) -> Result<(), ClientError> {
        self.post(&["v1", "sources", name, "accept"], &()).await.map(drop)
    }

    /// `POST /v1/sources/NAME/keep`: turns the files of a source that is not configured into manually added ones.
    pub async fn keep_source(&self, name: &str) -> Result<(), ClientError> {
        self.post(&["v1", "sources", name, "keep"], &()).await.map(drop)
    }
}
