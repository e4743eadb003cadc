//! Makes an administrator's edits of devices. Edits that change nothing get no log entry.

use member::admin::{Call, Outcome};
use operator_api::admin::Difference;
use operator_api::admin::boot::{DeviceEdit, DeviceEdited, EditsOnTerms, OnTerms, PAGE_DEVICES_MAX};
use tftp_core::state::TftpState;
use tftp_server::boot::inventory::{Action, Change, Edit, INSTALLATIONS_FORMAT, Previewed, Target, Terms};
use tftp_server::files::BootError;

use super::{Adapter, CHECKED_DEVICES_MAX, boot_error, input, of_resource, output};
use crate::routes::error::{conflict, invalid};

impl Adapter {
    pub(super) async fn edit(self, _: Call, request: EditsOnTerms) -> Outcome<Vec<DeviceEdited>> {
        self.check_own()?;
        if request.edits.len() > PAGE_DEVICES_MAX {
            return Err(invalid(format!(
                "a request may have at most {PAGE_DEVICES_MAX} edits"
            )));
        }
        let edits = request.edits.into_iter().map(|edit| self.checked_edit(edit));
        let edits = edits.collect::<Result<Vec<_>, _>>()?;
        let id = request.request_id.unwrap_or_else(rand::random);
        let now_ms = self.files.wall_ms();
        let preview = |state: &TftpState| state.inventory().preview(&edits, (id, now_ms), state);
        let previewed = self.read(false, preview).await?;
        let mut previewed = previewed.map_err(|refusal| boot_error(BootError::Refused(refusal)))?;
        let differs = |device: &Previewed| device.before != device.after;
        for ((edit, _), device) in edits.iter().zip(&previewed) {
            // No resource can say that an administrator has checked the machine.
            if self.is_pod && device.is_declared && differs(device) && edit.action != Action::Resume {
                let name = device.before.get("name").map_or("", String::as_str);
                return Err(of_resource("BootDevice", name));
            }
        }
        if !request.dry_run && previewed.iter().any(differs) {
            let committed = self.change(Change::edits(edits, id, false)).await?;
            for (device, edited) in previewed.iter_mut().zip(committed) {
                device.edited = edited;
            }
        }
        let mut results = Vec::new();
        for device in previewed {
            let edited = device.edited;
            let of = format!("device {}", edited.name);
            let problem = match !request.dry_run && results.len() < CHECKED_DEVICES_MAX {
                true => self.problem(&edited.name, None).await,
                false => None,
            };
            results.push(DeviceEdited {
                name: edited.name.to_string(),
                existed: edited.existed,
                former: edited.former.map(|former| output::assignment(&former, None)),
                had_script: edited.had_script,
                waiting: edited.is_waiting,
                assigned: edited.assigned.map(|target| target.to_string()),
                problem,
                installation: device.installation,
                changes: Difference::between(&of, &device.before, &device.after),
            });
        }
        Ok(results)
    }

    fn checked_edit(&self, stated: OnTerms<DeviceEdit>) -> Outcome<(Edit, Terms)> {
        let terms = input::terms(&stated, stated.device.once)?;
        let number = stated.device.installation;
        let mut edit = input::edit(stated.device)?;
        if let Action::Assign(Target::Once(profile)) = &edit.action {
            if self.replica.group_format() >= INSTALLATIONS_FORMAT {
                edit.action = Action::Order(profile.clone(), number);
            } else if number.is_some() {
                let why = "a numbered installation needs all members and edge caches upgraded: until then, add --again, \
                           which installs whatever has run before";
                return Err(conflict(why));
            }
        }
        Ok((edit, terms))
    }
}
