//! The `Alarm` call: lists, raises and disarms alarms.

use etcd_api::etcdserverpb::alarm_request::AlarmAction;
use etcd_api::etcdserverpb::{AlarmMember, AlarmRequest, AlarmResponse, AlarmType};
use kv_core::{Alarm, AlarmKind, Change, Outcome};
use tonic::{Request, Status};

use crate::etcd::errors::{refused, status};
use crate::etcd::service::{EtcdCaller, EtcdService};
use crate::requests::access::{Level, client_address};

pub(crate) async fn serve(
    service: &EtcdService,
    request: Request<AlarmRequest>,
) -> Result<AlarmResponse, Status> {
    let (caller, asked) = (service.caller(request.metadata())?, request.get_ref());
    let unknown = |_| Status::invalid_argument("the alarm or the action is unknown");
    let action = AlarmAction::try_from(asked.action).map_err(unknown)?;
    let kind = match AlarmType::try_from(asked.alarm).map_err(unknown)? {
        AlarmType::None => None,
        AlarmType::Nospace => Some(AlarmKind::NoSpace),
        AlarmType::Corrupt => Some(AlarmKind::Corrupt),
    };
    if action != AlarmAction::Get {
        caller.grant.check(Level::Admin, "").map_err(refused)?;
    }
    let member = asked.member_id;
    let alarms = match (action, kind.map(|kind| Alarm { kind, member })) {
        (AlarmAction::Get, _) => {
            let mut all = list(service, &caller).await?;
            all.retain(|alarm| kind.is_none_or(|kind| kind == alarm.kind));
            all
        }
        (_, None) => Vec::new(),
        (AlarmAction::Activate, Some(alarm)) => vec![raise(service, &caller, alarm).await?],
        (AlarmAction::Deactivate, Some(alarm)) => Vec::from_iter(disarm(service, &caller, alarm).await?),
    };
    if let (AlarmAction::Activate | AlarmAction::Deactivate, [alarm]) = (action, &alarms[..]) {
        let (who, from) = (caller.grant.name(), client_address(request.metadata().as_ref()));
        base::audit::change(&format!("{action:?} {alarm:?}"), who.unwrap_or("anonymous"), from);
    }
    Ok(AlarmResponse {
        header: Some(service.header_now()),
        alarms: alarms.into_iter().map(message).collect(),
    })
}

/// The current alarms. A member without a leader lists those that it knows.
async fn list(service: &EtcdService, caller: &EtcdCaller) -> Result<Vec<Alarm>, Status> {
    if service.handles.cluster.leader().is_some() {
        let barrier = service.handles.reads.barrier();
        barrier.current(caller.deadline, |_| ()).await.map_err(status)?;
    }
    Ok(Vec::from_iter(service.handles.writes.alarms()))
}

async fn raise(service: &EtcdService, caller: &EtcdCaller, alarm: Alarm) -> Result<Alarm, Status> {
    service.write(caller, &Change::RaiseAlarm(alarm)).await?;
    Ok(alarm)
}

/// Returns the alarm if it has ended.
async fn disarm(service: &EtcdService, caller: &EtcdCaller, alarm: Alarm) -> Result<Option<Alarm>, Status> {
    let writes = &service.handles.writes;
    let was_listed = list(service, caller).await?.contains(&alarm);
    if alarm.kind == AlarmKind::NoSpace {
        writes.forget_refusal();
    }
    let has_ended = match service.replica().local(|state| state.alarms().contains(&alarm)) {
        true => matches!(
            service.write(caller, &Change::DisarmAlarm(alarm)).await?,
            Outcome::Done { .. }
        ),
        false => was_listed && !writes.alarms().contains(&alarm),
    };
    Ok(has_ended.then_some(alarm))
}

fn message(alarm: Alarm) -> AlarmMember {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => AlarmType::Nospace,
        AlarmKind::Corrupt => AlarmType::Corrupt,
    };
    AlarmMember {
        member_id: alarm.member,
        alarm: kind.into(),
    }
}
