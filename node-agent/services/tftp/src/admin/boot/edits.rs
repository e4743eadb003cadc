//! Makes an administrator's edits of devices. Edits that change nothing get no log entry.

use member::admin::Call;
use operator_api::admin::Difference;
use operator_api::admin::boot::{DeviceEdit, DeviceEdited, EditsOnTerms, OnTerms, PAGE_DEVICES_MAX};
use tftp_core::state::TftpState;
use tftp_server::boot::inventory::{Action, Change, Edit, INSTALLATIONS_FORMAT, Target, Terms};
use tftp_server::files::BootError;

use super::input::{self, invalid};
use super::{Adapter, CHECKED_DEVICES_MAX, boot_error, of_resource, output};
use crate::routes::FileError;

impl Adapter {
    pub(super) async fn edit(self, _: Call, request: EditsOnTerms) -> Result<Vec<DeviceEdited>, FileError> {
        self.check_own()?;
        if request.edits.len() > PAGE_DEVICES_MAX {
            return Err(invalid(format!(
                "a request may have at most {PAGE_DEVICES_MAX} edits"
            )));
        }
        let edits = request.edits.into_iter().map(|edit| self.checked_edit(edit));
        let edits = edits.collect::<Result<Vec<_>, _>>()?;
        let (id, now_ms) = (
            request.request_id.unwrap_or_else(rand::random),
            self.files.wall_ms(),
        );
        let preview = |state: &TftpState| state.inventory().preview(&edits, (id, now_ms), state);
        let previewed = self.read(false, preview).await?;
        let mut previewed = previewed.map_err(|refusal| boot_error(BootError::Refused(refusal)))?;
        let mut is_needed = false;
        for ((edit, _), device) in edits
            .iter()
            .zip(&previewed)
            .filter(|(_, own)| own.before != own.after)
        {
            // No resource can say that an administrator has checked the machine.
            if self.is_pod && device.is_declared && edit.action != Action::Resume {
                return Err(of_resource(
                    "BootDevice",
                    device.before.get("name").map_or("", String::as_str),
                ));
            }
            is_needed = !request.dry_run;
        }
        if is_needed {
            let committed = self.change(Change::edits(edits, id, false)).await?;
            previewed
                .iter_mut()
                .zip(committed)
                .for_each(|(device, edited)| device.edited = edited);
        }
        let mut results = Vec::new();
        for device in previewed {
            let edited = device.edited;
            let problem = match !request.dry_run && results.len() < CHECKED_DEVICES_MAX {
                true => self.problem(&edited.name, None).await,
                false => None,
            };
            results.push(DeviceEdited {
                name: edited.name.to_string(),
                existed: edited.existed,
                former: edited
                    .former
                    .as_ref()
                    .map(|former| output::assignment(former, None)),
                had_script: edited.had_script,
                waiting: edited.is_waiting,
                assigned: edited.assigned.map(|target| target.to_string()),
                problem,
                installation: device.installation,
                changes: Difference::between(
                    &format!("device {}", edited.name),
                    &device.before,
                    &device.after,
                ),
            });
        }
        Ok(results)
    }

    fn checked_edit(&self, stated: OnTerms<DeviceEdit>) -> Result<(Edit, Terms), FileError> {
        let (terms, number) = (
            input::terms(&stated, stated.device.once)?,
            stated.device.installation,
        );
        let mut edit = input::edit(stated.device)?;
        if let Action::Assign(Target::Once(profile)) = &edit.action {
            if self.replica.group_format() >= INSTALLATIONS_FORMAT {
                edit.action = Action::Order(profile.clone(), number);
            } else if number.is_some() {
                let why = "a numbered installation needs all members and edge caches upgraded: until then, add --again, \
                           which installs whatever has run before";
                return Err(FileError::Inapplicable(why.to_owned()));
            }
        }
        Ok((edit, terms))
    }
}
