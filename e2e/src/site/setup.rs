//! The description of a group, and its start in each deployment.

use anyhow::{Context, ensure};
use operator_api::ServiceKind;
use serde_json::{Value, json};

use super::Site as _;
use crate::archive::TestArchive;
use crate::kubernetes::{Namespace, Resource, manifest};
use crate::machines::{Machines, address};
use crate::namespace::isolate;
use crate::{Group, GroupOptions};

/// What a group consists of: by default three members with default options.
#[derive(Debug, Clone)]
#[must_use]
pub struct Setup {
    service: ServiceKind,
    members: usize,
    options: Value,
    fields: Value,
    has_witness: bool,
    has_cache: bool,
    spares: usize,
    virtual_ip: Option<&'static str>,
}

impl Setup {
    /// The virtual IP of [`Self::virtual_ip`].
    pub const VIRTUAL_IP: &str = "10.0.0.100";
    /// The virtual IP of [`Self::client_network`].
    pub const CLIENT_NETWORK_IP: &str = "10.9.0.100";

    /// A group of this service.
    pub fn of(service: ServiceKind) -> Self {
        Self {
            service,
            members: 3,
            options: json!({}),
            fields: json!({}),
            has_witness: false,
            has_cache: false,
            spares: 0,
            virtual_ip: None,
        }
    }

    /// A boot server.
    pub fn tftp() -> Self {
        Self::of(ServiceKind::Tftp)
    }

    /// A key-value store.
    pub fn kv() -> Self {
        Self::of(ServiceKind::Kv)
    }

    /// A chat hub.
    pub fn adc() -> Self {
        Self::of(ServiceKind::Adc)
    }

    /// Sets the number of members.
    pub const fn members(mut self, members: usize) -> Self {
        self.members = members;
        self
    }

    /// Adds options of the service, such as its access rules.
    pub fn options(mut self, options: Value) -> Self {
        extend(&mut self.options, options);
        self
    }

    /// Adds top-level fields: of each member's file on machines, and of the resource's `spec` in pods.
    pub fn fields(mut self, fields: Value) -> Self {
        extend(&mut self.fields, fields);
        self
    }

    /// On machines: turns on continuous backup.
    pub fn archive(self, archive: &TestArchive) -> Self {
        self.fields(json!({"continuousBackup": archive.continuous_backup()}))
    }

    /// On machines: makes the last member a witness.
    pub const fn witness(mut self) -> Self {
        self.has_witness = true;
        self
    }

    /// On machines: adds an edge cache, on the machine after the members.
    pub const fn cache(mut self) -> Self {
        self.has_cache = true;
        self
    }

    /// On machines: connects further ones, which have a member's file and run nothing.
    pub const fn spares(mut self, spares: usize) -> Self {
        self.spares = spares;
        self
    }

    /// On machines: gives the group [`Self::VIRTUAL_IP`].
    pub const fn virtual_ip(mut self) -> Self {
        self.virtual_ip = Some(Self::VIRTUAL_IP);
        self
    }

    /// On machines: adds a second network for clients, in which the group has [`Self::CLIENT_NETWORK_IP`].
    pub const fn client_network(mut self) -> Self {
        self.virtual_ip = Some(Self::CLIENT_NETWORK_IP);
        self
    }

    /// The configuration file of a machine.
    #[must_use]
    pub fn file(&self, number: usize) -> Value {
        let seeds = Vec::from_iter((1..=self.members).map(address));
        let mut file = json!({"seeds": seeds, "service": {"kind": self.service}});
        if self.has_cache && number == self.members + 1 {
            file["role"] = "cache".into();
            return file;
        }
        if self.has_witness && number == self.members {
            file["role"] = "witness".into();
        } else if let Some(virtual_ip) = self.virtual_ip {
            file["addresses"] = json!([format!("{virtual_ip}/24")]);
        }
        if self.service == ServiceKind::Kv {
            // Most tests are not about access. The others state it, or set it to null.
            file["service"]["access"] = "open".into();
        }
        extend(&mut file["service"], self.options.clone());
        if let Some(http) = file["service"].get_mut("http").and_then(Value::as_object_mut) {
            http.entry("passwordsNeedTls").or_insert(false.into());
        }
        extend(&mut file, self.fields.clone());
        file
    }

    /// The options of `quorate-agent local`, for a test that sets further ones.
    #[must_use]
    pub fn group_options(&self) -> GroupOptions {
        let options =
            |service| (self.service == service && self.options != json!({})).then(|| self.options.clone());
        GroupOptions {
            service: self.service,
            replicas: u16::try_from(self.members).unwrap_or(u16::MAX),
            tftp_options: options(ServiceKind::Tftp),
            kv_options: options(ServiceKind::Kv),
            adc_options: options(ServiceKind::Adc),
            ..GroupOptions::default()
        }
    }

    /// Starts the group with `quorate-agent local`, and waits until all members are ready.
    pub fn local(&self) -> anyhow::Result<Group> {
        self.needs_no_machines()?;
        ensure!(self.fields == json!({}), "`local` takes no top-level fields");
        Group::start_with(self.group_options())
    }

    /// Applies the group's resource, and waits until it is ready. An operator must watch the namespace.
    pub fn pods<'a>(&self, space: &'a Namespace<'a>, name: &str) -> anyhow::Result<Resource<'a>> {
        self.needs_no_machines()?;
        let (kind, resource) = match self.service {
            ServiceKind::Tftp => ("TftpCluster", "tftpcluster"),
            ServiceKind::Kv => ("KvCluster", "kvcluster"),
            ServiceKind::Adc => ("AdcHub", "adchub"),
            ServiceKind::Other(_) => unreachable!("the harness runs only the shipped services"),
        };
        let mut spec = json!({"replicas": self.members});
        extend(&mut spec, self.options.clone());
        extend(&mut spec, self.fields.clone());
        Resource::apply(space, resource, name, &manifest(kind, name, &spec))
    }

    fn needs_no_machines(&self) -> anyhow::Result<()> {
        let has_extras = self.has_witness || self.has_cache || self.spares > 0 || self.virtual_ip.is_some();
        ensure!(!has_extras, "this setup needs machines: {self:?}");
        Ok(())
    }

    /// Connects the machines and writes their files. Nothing runs yet. The caller must be in namespaces of its own.
    pub fn connect(&self) -> anyhow::Result<Machines> {
        let count = self.members + usize::from(self.has_cache) + self.spares;
        let machines = Machines::of_group(self.service, (self.members, count), self.virtual_ip)?;
        if self.virtual_ip == Some(Self::CLIENT_NETWORK_IP) {
            machines.add_client_network()?;
        }
        (1..=count).try_for_each(|number| machines.configure(number, &self.file(number)))?;
        Ok(machines)
    }

    /// Runs the body of the current test in namespaces of its own, on machines on which nothing runs yet. An error ends
    /// with their logs. Needs root. The test calls this first and does nothing else.
    pub fn on_idle_machines(
        &self,
        test: impl FnOnce(&mut Machines) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        isolate(|| {
            let mut machines = self.connect()?;
            test(&mut machines).with_context(|| machines.logs())
        })
    }

    /// Like [`Self::on_idle_machines`], once all members are ready and the edge cache has been started.
    pub fn on_machines(&self, test: impl FnOnce(&mut Machines) -> anyhow::Result<()>) -> anyhow::Result<()> {
        self.on_idle_machines(|machines| {
            machines.start_all(1..=self.members)?;
            machines.await_whole()?;
            machines.start_all(self.has_cache.then_some(self.members + 1))?;
            test(machines)
        })
    }
}

fn extend(object: &mut Value, fields: Value) {
    if let (Value::Object(object), Value::Object(fields)) = (object, fields) {
        object.extend(fields);
    }
}
