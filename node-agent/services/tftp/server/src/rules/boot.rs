//! Responds to the requests of booting machines that [`crate::boot::route`] has found to be generated.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base::error_chain;
use bytes::Bytes;
use tftp_core::path::FilePath;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::{debug, info, warn};

use crate::boot::answers::{self, Part};
use crate::boot::inventory::{Choice, Confirmation, Profile, Start};
use crate::boot::route::{self, Generated, RECEIPT};
use crate::boot::script::{self, Cmdline, InvalidCmdline};
use crate::boot::{Boot, Identity, ProfileName, Ticket, grub, variables};
use crate::files::{BootError, BootReport, Files};
use crate::rules::Naming;
use crate::rules::template::TemplateRequest;

/// How long a machine's assignment waits for its identifiers to be recorded. A later boot records them otherwise.
const OBSERVE_WAIT: Duration = Duration::from_secs(1);
/// How long a one-time boot waits for the group. iPXE retries after 5 s.
const CONFIRM_WAIT: Duration = Duration::from_secs(4);

/// Why a booting machine gets no response. The texts name the remedy.
#[derive(Debug, thiserror::Error)]
pub enum BootFault {
    /// A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The request does not fit the machine's assignment.
    #[error("{0}")]
    Refused(String),
    /// The profile is faulty, at least for this machine.
    #[error("{0}")]
    Faulty(String),
}

/// The group's HTTP port, which profiles name in their URLs.
#[derive(Debug, Clone, Copy)]
pub struct WebPort {
    /// Where it listens.
    pub listen: SocketAddr,
    /// Whether it speaks TLS.
    pub has_tls: bool,
}

/// A machine's request for the files of a profile.
pub struct ProfileBoot<'a> {
    /// The rules in force.
    pub naming: &'a Naming,
    /// The group's files.
    pub files: &'a Files,
    /// The profile's name.
    pub name: &'a ProfileName,
    /// The profile, which need not be stored yet.
    pub profile: &'a Profile,
    /// `None` if the requested name states no machine.
    pub boot: Option<&'a Boot>,
    /// What its templates see of the request.
    pub request: &'a TemplateRequest,
}

impl Naming {
    /// Generates the response for the routed name `path`. Only with `may_confirm` does it use up a one-time boot.
    ///
    /// # Errors
    /// See [`BootFault`].
    pub async fn generate(
        &self,
        files: &Files,
        (path, generated): (&FilePath, &Generated),
        request: &TemplateRequest,
        may_confirm: bool,
    ) -> Result<Bytes, BootFault> {
        let text = match generated {
            Generated::Text(text) => text.clone(),
            Generated::Selection(identity) => {
                observe(files, identity).await;
                files.local(|state| script::selection(state, identity, nonce()))
            }
            Generated::GrubSelection(identity, choice) => {
                self.grub_selection(files, identity, choice, request).await?
            }
            Generated::Profile(name, boot) | Generated::Template(name, boot) => {
                let (profile, boot) = (&stored_profile(files, name)?, boot.as_ref());
                let asked = ProfileBoot {
                    naming: self,
                    files,
                    name,
                    profile,
                    boot,
                    request,
                };
                if matches!(generated, Generated::Template(..)) {
                    asked.permit(Part::of(profile, path.as_str()))?;
                    return asked.render(path, &mut Vec::new()).await;
                }
                asked.ipxe_script().await?
            }
            Generated::Receipt(Some(confirmation)) if may_confirm => {
                confirm(files, confirmation, request.client).await?;
                RECEIPT.to_owned()
            }
            Generated::Ended(ticket, is_done) if may_confirm => {
                record(files, BootReport::Ended(ticket.clone(), *is_done), "report").await?;
                RECEIPT.to_owned()
            }
            Generated::Receipt(_) | Generated::Ended(..) => {
                let why = "only a GET with the ticket of its assignment confirms or ends a one-time boot";
                return Err(BootFault::Refused(why.to_owned()));
            }
            Generated::Void(Some(ticket)) if !files.local(|state| route::is_void(state, ticket)) => {
                return Err(BootFault::Refused("the ticket may still be confirmed".to_owned()));
            }
            Generated::Void(_) => RECEIPT.to_owned(),
        };
        Ok(text.into())
    }

    async fn grub_selection(
        &self,
        files: &Files,
        identity: &Identity,
        choice: &Choice,
        request: &TemplateRequest,
    ) -> Result<String, BootFault> {
        observe(files, identity).await;
        let (name, ticket) = match choice {
            Choice::Always(name) => (name, None),
            &Choice::Once(ref name, generation) => {
                let nonce = files.local(|state| state.inventory().nonce(identity, nonce()));
                (name, Some(Ticket { generation, nonce }))
            }
            Choice::Local | Choice::Held(_) | Choice::Conflict(_) => return Ok(grub::LOCAL.to_owned()),
            Choice::Unknown | Choice::RaspberryPi | Choice::Script(_) => {
                return Ok(grub::UNASSIGNED.to_owned());
            }
        };
        let (profile, identity) = (&stored_profile(files, name)?, identity.clone());
        let boot = Some(&Boot { identity, ticket });
        let asked = ProfileBoot {
            naming: self,
            files,
            name,
            profile,
            boot,
            request,
        };
        let cmdline = asked.cmdline().await?;
        let Start::Kernel { kernel, initrds, .. } = &profile.start else {
            return Err(BootFault::Faulty(format!(
                "GRUB needs a kernel, and the profile `{name}` has none"
            )));
        };
        let ticket = ticket.map(|ticket| ticket.to_string());
        let script = grub::kernel_profile(name, (kernel, initrds), &cmdline, ticket.as_deref());
        script.map_err(|error| BootFault::Faulty(error.to_string()))
    }
}

impl ProfileBoot<'_> {
    async fn ipxe_script(&self) -> Result<String, BootFault> {
        if self.profile.templates().next().is_some() {
            self.permit(Part::Start)?;
        }
        let (name, cmdline) = (self.name, self.cmdline().await?);
        match &self.profile.start {
            Start::Kernel { kernel, initrds, .. } => Ok(script::kernel_profile(kernel, initrds, &cmdline)),
            Start::Script(name) => Ok(script::script_profile(name)),
            Start::Nothing => Err(BootFault::Faulty(format!(
                "the profile `{name}` has only a loader of its own, which iPXE cannot run"
            ))),
        }
    }

    /// Returns the profile's command line for the machine. It renders all of the profile's templates first, so that
    /// a missing variable stops the boot before it uses up a one-time assignment. A ticket covers only the profile's own
    /// files, so any other that a template includes must be the group's present one.
    ///
    /// # Errors
    /// See [`BootFault`].
    pub async fn cmdline(&self) -> Result<Cmdline, BootFault> {
        let (files, name, profile, mut read) = (self.files, self.name, self.profile, Vec::new());
        for file in profile.stored_files() {
            self.stored_path(file)?;
        }
        for attached in profile.files.values().filter(|attached| attached.is_template) {
            self.render(&self.stored_path(&attached.stored)?, &mut read)
                .await?;
        }
        let cmdline = match &profile.start {
            Start::Kernel {
                cmdline_template: Some(template),
                ..
            } => {
                let rendered = self.render(&self.stored_path(template)?, &mut read).await?;
                String::from_utf8_lossy(&rendered).parse()
            }
            Start::Kernel { cmdline, .. } => cmdline.parse(),
            Start::Script(_) | Start::Nothing => Ok(Cmdline::default()),
        };
        if self.boot.is_some_and(|boot| boot.ticket.is_some()) {
            let checked = timeout(CONFIRM_WAIT, files.expect_current(&read)).await;
            let checked = checked.unwrap_or_else(|_| Err("the group has not responded".to_owned()));
            checked.map_err(|why| {
                BootFault::Unavailable(format!("the profile's includes may be outdated: {why}"))
            })?;
        }
        let cmdline = cmdline.map_err(|error: InvalidCmdline| BootFault::Faulty(error.to_string()))?;
        let url = variables::profile_url(name, self.boot, &self.server_url());
        match files.local(|state| route::missing_file(state, (name, profile), &url, &cmdline)) {
            Some(file) => Err(BootFault::Faulty(format!(
                "the command line names `{file}`, which is not attached to the profile `{name}`"
            ))),
            None => Ok(cmdline),
        }
    }

    /// The path of one of the profile's files, which must exist.
    fn stored_path(&self, file: &str) -> Result<FilePath, BootFault> {
        let name = format!("{}{file}", self.name.directory());
        match FilePath::try_new(&name) {
            Ok(path) if self.files.local(|state| state.lookup(&path).is_some()) => Ok(path),
            _ => Err(BootFault::Faulty(format!(
                "the profile's file {name} is missing: store the profile again"
            ))),
        }
    }

    fn permit(&self, part: Part) -> Result<(), BootFault> {
        let (files, now_ms) = (self.files, self.files.wall_ms());
        let checked = files.local(|state| answers::check(state, (self.name, part), self.boot, now_ms));
        checked.map_err(|why| BootFault::Refused(why.to_string()))
    }

    /// The URL of the group's files, at the address that the machine has used. It prefers HTTP, which installers read.
    pub(crate) fn server_url(&self) -> String {
        let request = self.request;
        let server = request.server.unwrap_or(IpAddr::from([0; 4]));
        let (scheme, listen, usual) = match self.naming.web {
            Some(web) if !web.has_tls => ("http", web.listen, 80),
            Some(web) if !request.host.is_empty() => ("https", web.listen, 443),
            // The certificate rarely names an IP address.
            Some(_) | None => ("tftp", SocketAddr::new(server, 0), 0),
        };
        let address = crate::boot::web_address(listen, server).to_string();
        let host = match request.host.as_str() {
            "" => address.strip_suffix(&format!(":{usual}")).unwrap_or(&address),
            host => host,
        };
        format!("{scheme}://{host}")
    }
}

fn stored_profile(files: &Files, name: &ProfileName) -> Result<Profile, BootFault> {
    let profile = files.local(|state| state.inventory().profile(name).cloned());
    profile.ok_or_else(|| BootFault::Faulty(format!("there is no profile `{name}`")))
}

fn nonce() -> u64 {
    uuid::Uuid::new_v4().as_u64_pair().1
}

/// Records that the machine's identifiers belong together, and logs why it boots its disk instead of a profile.
async fn observe(files: &Files, identity: &Identity) {
    if files.local(|state| state.inventory().would_learn(identity)) {
        let report = files.report_boot(BootReport::Observed(identity.clone()));
        if let Ok(Err(error)) = timeout(OBSERVE_WAIT, report).await {
            debug!(mac = %identity.mac, error = error_chain(&error), "could not record a machine's identifiers");
        }
    }
    match files.local(|state| state.boot_choice(identity)) {
        Choice::Held(reason) => warn!(
            mac = %identity.mac, %reason,
            "a one-time boot waits for `quorate-agent devices resume`; the machine boots its local disk"
        ),
        Choice::Conflict(reason) => {
            warn!(mac = %identity.mac, reason = reason.to_string(), "a machine's identifiers disagree; it boots its local disk");
        }
        _ => {}
    }
}

async fn confirm(files: &Files, confirmation: &Confirmation, client: IpAddr) -> Result<(), BootFault> {
    let device = match confirmation {
        Confirmation::Ticket { identity, .. } => identity.mac.to_string(),
        Confirmation::Script(device) => device.to_string(),
    };
    let deadline = Instant::now() + CONFIRM_WAIT;
    let recorded = record(files, BootReport::Loaded(confirmation.clone()), "boot").await;
    match (&recorded, confirmation) {
        (
            Ok(()),
            Confirmation::Ticket {
                identity, generation, ..
            },
        ) => {
            // The machine asks this member for its answers next, and a follower or an edge cache lags.
            let has_started = files.await_local(|state| {
                !matches!(state.boot_choice(identity), Choice::Once(_, pending) if pending == *generation)
            });
            timeout_at(deadline, has_started).await.ok();
        }
        (Err(BootFault::Refused(_)), Confirmation::Script(_)) => {
            let why =
                "a stored script cannot confirm a one-time boot: use `quorate-agent profiles assign --once`";
            return Err(BootFault::Refused(why.to_owned()));
        }
        (Err(BootFault::Unavailable(reason)), _) => {
            warn!(device, %client, reason, "cannot record a one-time boot; the device waits and retries");
        }
        _ => {}
    }
    recorded?;
    info!(device, %client, "a device starts its one-time profile, and boots its local disk from now on");
    Ok(())
}

/// Has the group record a machine's report. `what` names it in the error.
async fn record(files: &Files, report: BootReport, what: &str) -> Result<(), BootFault> {
    let reason = match timeout(CONFIRM_WAIT, files.report_boot(report)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(BootError::Refused(refusal))) => return Err(BootFault::Refused(refusal.to_string())),
        Ok(Err(error)) => error_chain(&error),
        Err(_) => "no quorum has responded".to_owned(),
    };
    Err(BootFault::Unavailable(format!(
        "the group cannot record this {what} now: {reason}"
    )))
}
