//! `/v1/tokens`: the admin tokens with a scope.

use admin_client::endpoints;
use operator_api::admin::tokens::AdminToken;

use super::Outcome;
use super::routes::{Call, Handlers};

pub(super) fn register(handlers: &mut Handlers) {
    handlers.add(endpoints::TOKENS, list);
    handlers.add(endpoints::CREATE_TOKEN, create);
    handlers.add(endpoints::REVOKE_TOKEN, revoke);
}

async fn list(call: Call, (): ()) -> Outcome<Vec<AdminToken>> {
    let mut tokens = call.admin.live()?.tokens();
    tokens.iter_mut().for_each(|token| token.sha256.clear());
    Ok(tokens)
}

async fn create(Call { admin, .. }: Call, token: AdminToken) -> Outcome<()> {
    admin.changed(admin.live()?.create_token(token).await)
}

async fn revoke(Call { admin, .. }: Call, name: String) -> Outcome<bool> {
    admin.changed(admin.live()?.revoke_token(name).await)
}
