//! Reaches all members of a group from the admin port of one, also if that is a port forward.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, select_ok};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use operator_api::MemberStatus;
use tokio::sync::{Mutex, OnceCell};

use crate::endpoints::{RELAY, STATUS};
use crate::{AdminClient, RequestBody, Transport, TransportError, encoded};

/// How long the direct route is tried alone. It is preferred, because it loads no second member.
const DIRECT_HEAD_START: Duration = Duration::from_millis(200);

impl AdminClient {
    /// Like [`Self::new`]. The member at `entry` also relays the requests for members that this machine cannot reach.
    pub fn through(entry: &str, token: Option<String>) -> Self {
        let direct = Self::new(entry, None);
        let transport = ThroughMember {
            entry: direct.clone(),
            status: OnceCell::new(),
            routes: Mutex::default(),
        };
        Self {
            transport: Arc::new(transport),
            token,
            ..direct
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Route {
    Direct,
    Relayed,
}

struct ThroughMember {
    /// It has no token, so that probes send none.
    entry: AdminClient,
    status: OnceCell<MemberStatus>,
    /// One entry for each member that has responded.
    routes: Mutex<BTreeMap<String, Route>>,
}

impl ThroughMember {
    async fn route(&self, address: &str) -> Result<Route, TransportError> {
        if address == self.entry.address {
            return Ok(Route::Direct);
        }
        if let Some(route) = self.routes.lock().await.get(address) {
            return Ok(*route);
        }
        let entry = self.status.get_or_try_init(|| self.entry.status()).await?;
        let direct = self.probe_directly(address, entry);
        let relayed = async {
            tokio::time::sleep(DIRECT_HEAD_START).await;
            let mut relayed_status = STATUS.route;
            relayed_status.path = RELAY.path;
            let names = [address, "v1", "status"];
            let found = self.entry.call::<MemberStatus>(relayed_status, &names, &()).await;
            found.map(|_| Route::Relayed).map_err(drop)
        };
        let (route, _) = select_ok([direct.boxed(), relayed.boxed()])
            .await
            .map_err(|()| self.no_route())?;
        self.routes.lock().await.insert(address.to_owned(), route);
        Ok(route)
    }

    async fn probe_directly(&self, address: &str, entry: &MemberStatus) -> Result<Route, ()> {
        let found = self.entry.at(address).status().await.map_err(drop)?;
        // Behind a tunnel, the same address can belong to another group, which must get neither the token nor a command.
        let group = |status: &MemberStatus| status.detail.as_ref()?.group_id.clone();
        let is_other = group(&found)
            .zip(group(entry))
            .is_some_and(|(one, other)| one != other);
        if is_other { Err(()) } else { Ok(Route::Direct) }
    }

    fn no_route(&self) -> TransportError {
        format!("it responds neither directly nor through {}", self.entry.address).into()
    }
}

impl Transport for ThroughMember {
    fn round_trip(&self) -> Duration {
        self.entry.transport.round_trip()
    }

    fn send(
        &self,
        mut request: Request<RequestBody>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, TransportError>> {
        Box::pin(async move {
            let address = request
                .uri()
                .authority()
                .map(ToString::to_string)
                .unwrap_or_default();
            let route = self.route(&address).await?;
            if route == Route::Relayed {
                let path = request.uri().path_and_query().map_or("", |path| path.as_str());
                *request.uri_mut() = format!(
                    "http://{}/v1/members/{}{path}",
                    self.entry.address,
                    encoded(&address)
                )
                .parse()?;
            }
            let result = match self.entry.transport.send(request).await {
                Ok(response) if route == Route::Relayed && response.status() == StatusCode::BAD_GATEWAY => {
                    Err(self.no_route())
                }
                result => result,
            };
            // The relay needs a token. It may have been chosen only because the member was restarting or slow.
            if route == Route::Relayed
                && result
                    .as_ref()
                    .is_ok_and(|response| response.status() == StatusCode::UNAUTHORIZED)
                && let Some(entry) = self.status.get()
                && let Ok(direct) = self.probe_directly(&address, entry).await
            {
                self.routes.lock().await.insert(address, direct);
                return Err("it did not respond at first: retry".into());
            }
            // A direct route stays, because `recover` gives its member another group ID.
            if result.is_err() && route == Route::Relayed {
                self.routes.lock().await.remove(&address);
            }
            result
        })
    }
}
