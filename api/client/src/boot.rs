//! Requests about the devices and profiles of network boot. All go to the leader.

use hyper::{Method, header};
use operator_api::admin::boot::{
    BootDevice, BootDevicesQuery, BootProfile, BootProfiles, DeclaredDevice, DeclaredProfile, DeviceEdited,
    EditsOnTerms, Marked, OnTerms, ProfileProgress, ProfileStored, Selection,
};

use crate::{AdminClient, Body, ClientError, LIST_BYTES_MAX, MESSAGE_BYTES_MAX, encoded};

impl AdminClient {
    /// `GET /v1/boot/devices`: one page of the devices.
    pub async fn boot_devices(&self, query: &BootDevicesQuery) -> Result<Vec<BootDevice>, ClientError> {
        let only = match query.only {
            Selection::All => "all",
            Selection::Waiting => "waiting",
            Selection::Recent => "recent",
            Selection::Declared => "declared",
        };
        let query = format!("?after={}&only={only}", encoded(&query.after));
        let request = self.request_with(Method::GET, &["v1", "boot", "devices"], &query)?;
        self.json(self.send(request, Body::new("")).await?, LIST_BYTES_MAX)
            .await
    }

    /// `GET /v1/boot/devices/DEVICE`: the device with this name or identifier.
    pub async fn boot_device(&self, device: &str) -> Result<BootDevice, ClientError> {
        self.get(&["v1", "boot", "devices", device], MESSAGE_BYTES_MAX)
            .await
    }

    /// `POST /v1/boot/devices`: creates, changes, assigns or removes devices.
    pub async fn edit_boot_devices(&self, body: &EditsOnTerms) -> Result<Vec<DeviceEdited>, ClientError> {
        self.json(
            self.post(&["v1", "boot", "devices"], body).await?,
            MESSAGE_BYTES_MAX,
        )
        .await
    }

    /// `PUT /v1/boot/ignored/IDENTIFIER`: makes the group ignore a UUID or serial number that several boards have.
    pub async fn ignore_boot_identifier(&self, identifier: &str) -> Result<(), ClientError> {
        let request = self.request(Method::PUT, &["v1", "boot", "ignored", identifier])?;
        self.send(request, Body::new("")).await.map(drop)
    }

    /// `GET /v1/boot/profiles`: all profiles.
    pub async fn boot_profiles(&self) -> Result<BootProfiles, ClientError> {
        self.get(&["v1", "boot", "profiles"], LIST_BYTES_MAX).await
    }

    /// `GET /v1/boot/profiles/NAME`.
    pub async fn boot_profile(&self, name: &str) -> Result<Marked<BootProfile>, ClientError> {
        self.get(&["v1", "boot", "profiles", name], MESSAGE_BYTES_MAX)
            .await
    }

    /// `PUT /v1/boot/profiles/NAME`: creates or replaces a profile whose files are stored.
    pub async fn put_boot_profile(
        &self,
        name: &str,
        profile: &Marked<BootProfile>,
    ) -> Result<ProfileStored, ClientError> {
        let response = self.put(&["v1", "boot", "profiles", name], profile).await?;
        self.json(response, MESSAGE_BYTES_MAX).await
    }

    /// `DELETE /v1/boot/profiles/NAME`: removes a profile that no device will boot, with its files.
    pub async fn remove_boot_profile(&self, name: &str) -> Result<(), ClientError> {
        let request = self.request(Method::DELETE, &["v1", "boot", "profiles", name])?;
        self.send(request, Body::new("")).await.map(drop)
    }

    /// `PUT /v1/boot/declared/devices/NAME`: creates or changes a device, unless it was made by hand. Safe to retry.
    pub async fn declare_device(
        &self,
        name: &str,
        device: &OnTerms<DeclaredDevice>,
    ) -> Result<(), ClientError> {
        self.put(&["v1", "boot", "declared", "devices", name], device)
            .await
            .map(drop)
    }

    /// `DELETE /v1/boot/declared/devices/NAME`: sends a declared device to its local disk, and keeps its history.
    pub async fn release_device(&self, name: &str) -> Result<(), ClientError> {
        let request = self.request(Method::DELETE, &["v1", "boot", "declared", "devices", name])?;
        self.send(request, Body::new("")).await.map(drop)
    }

    /// `PUT /v1/boot/declared/profiles/NAME`: has the leader fetch and store a profile, unless it was made by hand.
    pub async fn declare_profile(
        &self,
        name: &str,
        profile: &Marked<DeclaredProfile>,
    ) -> Result<ProfileProgress, ClientError> {
        let response = self
            .put(&["v1", "boot", "declared", "profiles", name], profile)
            .await?;
        self.json(response, MESSAGE_BYTES_MAX).await
    }

    /// `DELETE /v1/boot/declared/profiles/NAME`: removes a declared profile that no device will boot.
    pub async fn release_profile(&self, name: &str) -> Result<(), ClientError> {
        let request = self.request(Method::DELETE, &["v1", "boot", "declared", "profiles", name])?;
        self.send(request, Body::new("")).await.map(drop)
    }

    async fn put(
        &self,
        segments: &[&str],
        body: &impl serde::Serialize,
    ) -> Result<crate::Response, ClientError> {
        let body = serde_json::to_vec(body).map_err(|error| ClientError::Invalid(error.to_string()))?;
        let request = self.request(Method::PUT, segments)?;
        self.send(
            request.header(header::CONTENT_TYPE, "application/json"),
            Body::new(body),
        )
        .await
    }
}
