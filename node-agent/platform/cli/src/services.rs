//! Service names on the command line, and which services this binary was built with.

use operator_api::ServiceKind;

/// Whether this binary was built with the service's cargo feature.
#[must_use]
pub const fn is_built(service: ServiceKind) -> bool {
    match service {
        ServiceKind::Tftp => cfg!(feature = "tftp"),
        ServiceKind::Kv => cfg!(feature = "kv"),
        ServiceKind::Adc => cfg!(feature = "adc"),
    }
}

/// Fails unless this binary was built with the service. The error names the missing cargo feature.
pub fn require(service: ServiceKind) -> anyhow::Result<()> {
    anyhow::ensure!(is_built(service), service.missing_feature());
    Ok(())
}

/// Parses the name of a service. It need not be built in: the admin API is the same for all services.
pub fn parse(name: &str) -> Result<ServiceKind, String> {
    ServiceKind::ALL
        .into_iter()
        .find(|kind| kind.name() == name)
        .ok_or_else(|| {
            let known: Vec<&str> = ServiceKind::ALL.into_iter().map(ServiceKind::name).collect();
            format!("unknown service `{name}`; the services are {}", known.join(", "))
        })
}
