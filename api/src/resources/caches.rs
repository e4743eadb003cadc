//! Validation rules for kinds that support edge caches.

use kube::core::Rule;

/// Default `replicas` of an entry of `caches`.
pub(crate) const fn one() -> i32 {
    1
}

/// Validation rule: the resource's name and each edge cache's name must together fit into a pod name.
pub(crate) fn cache_names() -> Rule {
    Rule::new(
        "!has(self.spec.caches) || self.spec.caches.all(cache, self.metadata.name.size() + cache.name.size() <= 45)",
    )
    .message(
        "the name of an entry of `caches` and that of the resource may have at most 45 characters together: both \
         are part of pod names",
    )
}

/// Rule on the spec: edge caches require mTLS.
pub(crate) fn caches_have_certificates() -> Rule {
    Rule::new("!has(self.caches) || self.caches.size() == 0 || self.tls.mode != 'Disabled'").message(
        "`caches` require mTLS to authenticate to the members: `tls.mode` must be 'SelfIssued' or 'Secret'",
    )
}

/// Validation rule for an entry of `caches`: its size limit (`budget`) must be smaller than its disk.
pub(crate) fn budget_fits() -> Rule {
    Rule::new(
        "!has(self.budget) || quantity(string(self.budget)).compareTo(quantity(string(self.storage.size))) < 0",
    )
    .message("`budget` must be smaller than `storage.size`: a cache's disk also holds its log")
}

/// Validation rule for an edge cache's `storage`. Its volume may hold offline writes that exist nowhere else.
pub(crate) fn cache_class_stays() -> Rule {
    Rule::new(
        "has(self.storageClassName) == has(oldSelf.storageClassName) && \
         (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)",
    )
    .message("`storage.storageClassName` of edge caches may not be changed")
}
