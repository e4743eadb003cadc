//! A store's first `KvUser`, and the Secret of each, which is also where the operator keeps its passwords.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource as _, ResourceExt as _};
use operator_api::resources::KvUser;

use crate::names::{MANAGER, default_user};
use crate::plan::kv_users::{Credentials, token_name};
use crate::validate::Validated;

/// All keys that the Secret may have.
pub(crate) const KEYS: [&str; 8] = [ENDPOINTS, EXTERNAL, USER, PASSWORD, CA_FILE, CA, TOKEN, PREVIOUS];

const ENDPOINTS: &str = "ETCDCTL_ENDPOINTS";
/// The same for clients outside the cluster.
const EXTERNAL: &str = "external-endpoints";
const USER: &str = "ETCDCTL_USER";
const PASSWORD: &str = "ETCDCTL_PASSWORD";
const CA_FILE: &str = "ETCDCTL_CACERT";
const CA: &str = "ca.crt";
/// The password once more, as a file for `--token-file`.
const TOKEN: &str = "token";
const PREVIOUS: &str = "previous-token";

/// The value of `spec.rotation` that the password was made for.
const ROTATION_ANNOTATION: &str = "quorate.dev/rotation";
/// Its value before that.
const FORMER_ROTATION_ANNOTATION: &str = "quorate.dev/former-rotation";
/// When the password took the place of the previous one, in Unix seconds.
const ROTATED_ANNOTATION: &str = "quorate.dev/rotated-at";

/// The user of a store that names no credentials. It may write all keys. The operator only creates it, so an administrator
/// may change it. It stays for as long as the store's volumes do, so that its applications keep their password.
pub(crate) fn default(group: &Validated) -> KvUser {
    let store = &group.names.resource;
    let owners = Vec::from_iter((!group.storage.is_kept()).then_some(&group.owner));
    let user = serde_json::json!({
        "metadata": {"name": default_user(store), "namespace": group.names.namespace, "ownerReferences": owners},
        "spec": {"cluster": {"name": store}, "grants": [{"prefix": "", "access": "Write"}]},
    });
    serde_json::from_value(user).expect("these fields are a KvUser")
}

/// The Secret of a user, for a store at these inner and outer URLs whose certificate is signed by `ca`.
pub(crate) fn secret(
    user: &KvUser,
    credentials: &Credentials,
    [url, external]: &[String; 2],
    ca: Option<&str>,
) -> Secret {
    let entries = [
        (ENDPOINTS, Some(url.clone())),
        (EXTERNAL, Some(external.clone()).filter(|urls| !urls.is_empty())),
        (USER, Some(token_name(&user.name_any()))),
        (PASSWORD, Some(credentials.password.clone())),
        (CA_FILE, ca.map(|_| format!("{}/{CA}", user.spec.mount_path))),
        (CA, ca.map(str::to_owned)),
        (TOKEN, Some(credentials.password.clone())),
        (PREVIOUS, credentials.previous.clone()),
    ];
    let data = entries
        .into_iter()
        .filter_map(|(key, value)| Some((key.to_owned(), ByteString(value?.into_bytes()))));
    let annotations = [
        (ROTATION_ANNOTATION.to_owned(), credentials.rotation.to_string()),
        (
            FORMER_ROTATION_ANNOTATION.to_owned(),
            credentials.former_rotation.to_string(),
        ),
        (ROTATED_ANNOTATION.to_owned(), credentials.rotated_at.to_string()),
    ];
    Secret {
        metadata: ObjectMeta {
            name: Some(user.name_any()),
            namespace: user.namespace(),
            labels: Some(labels(user)),
            annotations: Some(annotations.into()),
            owner_references: Some(Vec::from_iter(user.controller_owner_ref(&()))),
            ..ObjectMeta::default()
        },
        data: Some(data.collect()),
        type_: Some("Opaque".to_owned()),
        ..Secret::default()
    }
}

/// The labels of a user's Secret. A Secret that has them and no owner is adopted, as after a restore by Velero.
pub(crate) fn labels(user: &KvUser) -> BTreeMap<String, String> {
    let labels = [
        ("app.kubernetes.io/name", "quorate"),
        ("app.kubernetes.io/managed-by", MANAGER),
        ("app.kubernetes.io/component", "kv-user"),
        ("app.kubernetes.io/instance", &user.spec.cluster.name),
    ];
    labels
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

/// The credentials in a user's Secret; `None` if it has no password that the operator could have made.
pub(crate) fn credentials(secret: &Secret) -> Option<Credentials> {
    let password = |key| {
        let text = String::from_utf8(secret.data.as_ref()?.get(key)?.0.clone()).ok()?;
        (text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(text)
    };
    let number = |annotation| secret.annotations().get(annotation)?.parse::<i32>().ok();
    let rotation = number(ROTATION_ANNOTATION)?;
    Some(Credentials {
        password: password(PASSWORD)?,
        previous: password(PREVIOUS),
        rotation,
        former_rotation: number(FORMER_ROTATION_ANNOTATION).unwrap_or(rotation.saturating_sub(1)),
        rotated_at: secret.annotations().get(ROTATED_ANNOTATION)?.parse().ok()?,
    })
}
