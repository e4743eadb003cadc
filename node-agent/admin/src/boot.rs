//! `/v1/boot`: the devices and profiles of network boot. Variables may be secrets, so only a token reads them.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::routing::{get, put};
use axum::{Json, Router};
use futures::future::BoxFuture;
use operator_api::admin::boot::{
    BootDevice, BootDevicesQuery, BootProfile, BootProfiles, DeclaredDevice, DeclaredProfile, DeviceEdited,
    EditsOnTerms, Marked, OnTerms, PAGE_DEVICES_MAX, ProfileProgress, ProfileStored, REQUEST_BYTES_MAX,
};

use super::access::needs_token;
use super::file_error::FileError;
use super::membership::Body;
use super::{Admin, Authorized, ErrorResponse, Reader, Shared, accepts_stale};

/// The future of an operation of [`BootInventory`].
pub type Done<'a, T> = BoxFuture<'a, Result<T, FileError>>;

/// The group's devices and profiles. Only the leader serves them, unless `accepts_stale` is set.
pub trait BootInventory: Send + Sync {
    /// Lists at most [`PAGE_DEVICES_MAX`] devices.
    fn devices(&self, query: BootDevicesQuery, accepts_stale: bool) -> Done<'_, Vec<BootDevice>>;
    /// At most `limit` devices from this member's state: failed ones, pending installations, and then the latest boots.
    fn overview(&self, limit: usize) -> Done<'_, Vec<BootDevice>>;
    /// The device with this name or identifier.
    fn device(&self, name: String, accepts_stale: bool) -> Done<'_, Option<BootDevice>>;
    /// Makes all edits, or none.
    fn edit(&self, edits: EditsOnTerms) -> Done<'_, Vec<DeviceEdited>>;
    /// Makes the group ignore a UUID or serial number that several boards have.
    fn ignore(&self, identifier: String) -> Done<'_, ()>;
    /// Lists the profiles.
    fn profiles(&self, accepts_stale: bool) -> Done<'_, BootProfiles>;
    /// The profile with this name.
    fn profile(&self, name: String, accepts_stale: bool) -> Done<'_, Option<Marked<BootProfile>>>;
    /// Whether a command line is a template, whose source only a token reads.
    fn is_template(&self, cmdline: &str) -> bool;
    /// Creates or replaces a profile.
    fn put_profile(&self, name: String, profile: Marked<BootProfile>) -> Done<'_, ProfileStored>;
    /// Removes a profile with its files.
    fn remove_profile(&self, name: String) -> Done<'_, ()>;
    /// Creates or changes a device for its Kubernetes resource. `None` says that the resource is gone.
    fn declare_device(&self, name: String, device: Option<OnTerms<DeclaredDevice>>) -> Done<'_, ()>;
    /// Starts or continues to store a profile for its Kubernetes resource.
    fn declare_profile(&self, name: String, profile: Marked<DeclaredProfile>) -> Done<'_, ProfileProgress>;
    /// Removes a profile whose resource is gone.
    fn release_profile(&self, name: String) -> Done<'_, ()>;
}

pub(super) fn routes() -> Router<Arc<Admin>> {
    Router::new()
        .route("/v1/boot/devices", get(devices).post(edit))
        .route("/v1/boot/devices/{device}", get(device))
        .route("/v1/boot/ignored/{identifier}", put(ignore))
        .route("/v1/boot/profiles", get(profiles))
        .route(
            "/v1/boot/profiles/{name}",
            get(profile).put(put_profile).delete(remove_profile),
        )
        .route(
            "/v1/boot/declared/devices/{name}",
            put(declare_device).delete(release_device),
        )
        .route(
            "/v1/boot/declared/profiles/{name}",
            put(declare_profile).delete(release_profile),
        )
}

impl Admin {
    /// With access rules, the inventory needs the token: it names files that only some clients may know of.
    pub(super) async fn inventory_for(&self, reader: Reader) -> Result<&dyn BootInventory, ErrorResponse> {
        if self.view(reader).await?.is_restricted() {
            return Err(needs_token(
                "the group has access rules, so the list of its devices and profiles",
            ));
        }
        self.inventory()
    }

    fn inventory(&self) -> Result<&dyn BootInventory, ErrorResponse> {
        self.files()?
            .boot()
            .ok_or_else(|| not_found("this service has no boot devices".to_owned()))
    }

    async fn boot_devices(
        &self,
        reader: Reader,
        query: BootDevicesQuery,
        accepts_stale: bool,
    ) -> Result<Vec<BootDevice>, ErrorResponse> {
        let devices = self
            .inventory_for(reader)
            .await?
            .devices(query, accepts_stale)
            .await;
        let devices = devices.map_err(|error| self.file_refusal(error))?;
        Ok(devices.into_iter().map(|device| shown(device, reader)).collect())
    }
}

fn shown(device: BootDevice, reader: Reader) -> BootDevice {
    BootDevice {
        variables: device.variables.filter(|_| matches!(reader, Reader::Authorized)),
        // Its digest covers the variables.
        declaration: device
            .declaration
            .filter(|_| matches!(reader, Reader::Authorized)),
        ..device
    }
}

fn not_found(error: String) -> ErrorResponse {
    ErrorResponse::new(StatusCode::NOT_FOUND, error)
}

async fn devices(
    State(admin): Shared,
    reader: Reader,
    headers: HeaderMap,
    query: Result<Query<BootDevicesQuery>, QueryRejection>,
) -> Result<Json<Vec<BootDevice>>, ErrorResponse> {
    let Query(query) =
        query.map_err(|error| ErrorResponse::new(StatusCode::BAD_REQUEST, error.body_text()))?;
    admin
        .boot_devices(reader, query, accepts_stale(&headers))
        .await
        .map(Json)
}

async fn device(
    State(admin): Shared,
    reader: Reader,
    headers: HeaderMap,
    Path(name): Path<String>,
) -> Result<Json<BootDevice>, ErrorResponse> {
    let found = admin
        .inventory_for(reader)
        .await?
        .device(name.clone(), accepts_stale(&headers))
        .await;
    let found = found.map_err(|error| admin.file_refusal(error))?;
    let missing = || {
        not_found(format!(
            "there is no device `{name}`: see `quorate-agent devices ls`"
        ))
    };
    found
        .map(|device| Json(shown(device, reader)))
        .ok_or_else(missing)
}

async fn edit(
    State(admin): Shared,
    _: Authorized,
    Body(edits): Body<EditsOnTerms, REQUEST_BYTES_MAX>,
) -> Result<Json<Vec<DeviceEdited>>, ErrorResponse> {
    if edits.edits.len() > PAGE_DEVICES_MAX {
        let error = format!("a request may have at most {PAGE_DEVICES_MAX} edits");
        return Err(ErrorResponse::new(StatusCode::BAD_REQUEST, error));
    }
    let edited = admin.inventory()?.edit(edits).await;
    edited.map(Json).map_err(|error| admin.file_refusal(error))
}

async fn ignore(
    State(admin): Shared,
    _: Authorized,
    Path(identifier): Path<String>,
) -> Result<StatusCode, ErrorResponse> {
    let done = admin.inventory()?.ignore(identifier).await;
    done.map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| admin.file_refusal(error))
}

async fn profiles(
    State(admin): Shared,
    reader: Reader,
    headers: HeaderMap,
) -> Result<Json<BootProfiles>, ErrorResponse> {
    let profiles = admin
        .inventory_for(reader)
        .await?
        .profiles(accepts_stale(&headers))
        .await;
    profiles.map(Json).map_err(|error| admin.file_refusal(error))
}

async fn profile(
    State(admin): Shared,
    reader: Reader,
    headers: HeaderMap,
    Path(name): Path<String>,
) -> Result<Json<Marked<BootProfile>>, ErrorResponse> {
    let found = admin
        .inventory_for(reader)
        .await?
        .profile(name.clone(), accepts_stale(&headers))
        .await;
    let found = found.map_err(|error| admin.file_refusal(error))?;
    let missing = || {
        not_found(format!(
            "there is no profile `{name}`: see `quorate-agent profiles ls`"
        ))
    };
    let mut marked = found.ok_or_else(missing)?;
    if matches!(reader, Reader::Anonymous(_)) && admin.inventory()?.is_template(&marked.profile.cmdline) {
        "(needs the token)".clone_into(&mut marked.profile.cmdline);
    }
    Ok(Json(marked))
}

async fn put_profile(
    State(admin): Shared,
    _: Authorized,
    Path(name): Path<String>,
    Body(profile): Body<Marked<BootProfile>, REQUEST_BYTES_MAX>,
) -> Result<Json<ProfileStored>, ErrorResponse> {
    let stored = admin.inventory()?.put_profile(name, profile).await;
    stored.map(Json).map_err(|error| admin.file_refusal(error))
}

async fn remove_profile(
    State(admin): Shared,
    _: Authorized,
    Path(name): Path<String>,
) -> Result<StatusCode, ErrorResponse> {
    let done = admin.inventory()?.remove_profile(name).await;
    done.map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| admin.file_refusal(error))
}

async fn declare_device(
    State(admin): Shared,
    _: Authorized,
    Path(name): Path<String>,
    Body(device): Body<OnTerms<DeclaredDevice>, REQUEST_BYTES_MAX>,
) -> Result<StatusCode, ErrorResponse> {
    let done = admin.inventory()?.declare_device(name, Some(device)).await;
    done.map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| admin.file_refusal(error))
}

async fn release_device(
    State(admin): Shared,
    _: Authorized,
    Path(name): Path<String>,
) -> Result<StatusCode, ErrorResponse> {
    let done = admin.inventory()?.declare_device(name, None).await;
    done.map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| admin.file_refusal(error))
}

async fn declare_profile(
    State(admin): Shared,
    _: Authorized,
    Path(name): Path<String>,
    Body(profile): Body<Marked<DeclaredProfile>, REQUEST_BYTES_MAX>,
) -> Result<Json<ProfileProgress>, ErrorResponse> {
    let done = admin.inventory()?.declare_profile(name, profile).await;
    done.map(Json).map_err(|error| admin.file_refusal(error))
}

async fn release_profile(
    State(admin): Shared,
    _: Authorized,
    Path(name): Path<String>,
) -> Result<StatusCode, ErrorResponse> {
    let done = admin.inventory()?.release_profile(name).await;
    done.map(|()| StatusCode::NO_CONTENT)
        .map_err(|error| admin.file_refusal(error))
}
