//! What the declaration of an admin route states. [`crate::endpoints`] has the declarations.

use std::marker::PhantomData;

use operator_api::admin::tokens::TokenScope;

/// A [`Route`] with the types of its request and its response.
pub struct Endpoint<Request, Response> {
    /// Everything but the types.
    pub route: Route,
    pub(crate) types: PhantomData<fn(Request) -> Response>,
}

/// One method of one path of the admin port.
#[derive(Debug, Clone, Copy)]
pub struct Route {
    /// The HTTP method.
    pub method: Method,
    /// The path, in which `{name}` stands for one segment and `{*name}` for all further ones.
    pub path: &'static str,
    /// Who may use the route.
    pub access: Access,
    /// Whether the request has a value: the query of a `GET`, and otherwise a JSON body.
    pub has_input: bool,
    /// The member's size limit for a JSON body.
    pub request_bytes_max: usize,
    /// The form of a successful response.
    pub output: Output,
    /// The client's size limit for a JSON response.
    pub(crate) response_bytes_max: usize,
    pub(crate) timeout: Timeout,
}

/// The HTTP method of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    /// `GET`, and with it `HEAD`.
    Get,
    /// `POST`.
    Post,
    /// `PUT`.
    Put,
    /// `DELETE`.
    Delete,
    /// Every method. The client sends `GET`.
    Any,
}

/// Who may use a route. The group's token permits everything. The lists name the scopes that are permitted too.
#[derive(Debug, Clone, Copy)]
pub enum Access {
    /// Anyone. Only a token or a login adds what clients have stored or requested.
    Public,
    /// Needs a token, unless the request's method only reads.
    TokenToChange(&'static [TokenScope]),
    /// Needs a token.
    Token(&'static [TokenScope]),
}

/// The form of a successful response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Status 200 with the endpoint's response as JSON.
    Json,
    /// Status 200 with `{}`.
    EmptyObject,
    /// Status 202 without a body.
    Accepted,
    /// Status 204.
    NoContent,
}

/// Which of the [`crate::Timeouts`] limits a request. `Idle` applies to all.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Timeout {
    Idle,
    Status,
    Membership,
}

impl Route {
    /// A route without input or output, and with the default limits.
    pub(crate) const fn new(method: Method, path: &'static str, access: Access) -> Self {
        Self {
            method,
            path,
            access,
            has_input: false,
            request_bytes_max: REQUEST_BYTES_MAX,
            output: Output::NoContent,
            response_bytes_max: MESSAGE_BYTES_MAX,
            timeout: Timeout::Idle,
        }
    }
}

/// Default size limit of a JSON request. Most have a few hundred bytes.
const REQUEST_BYTES_MAX: usize = 64 << 10;

/// Size limit of a JSON response other than a list. A status has a few kilobytes.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;

/// Size limit of a JSON list response; enough to list more than a million files.
pub(crate) const LIST_BYTES_MAX: usize = 512 << 20;

/// The tokens in brackets, or the others if the brackets are empty.
macro_rules! given_or {
    ([] $($default:tt)+) => { $($default)+ };
    ([$($given:tt)+] $($default:tt)+) => { $($given)+ };
}

/// Generates a constant for each route, the list `ALL`, and a method of the client for each JSON route.
///
/// A row has the constant's name, the method, the path, the [`Access`], and any fields of [`Route`] that differ from
/// their defaults. A JSON row then has the client's method: `[name]` is the parameter in the path, and without a result
/// the response has status 204.
macro_rules! endpoints {
    (
        json {$(
            $(#[$doc:meta])*
            $id:ident: $method:ident $path:literal, $access:expr $(, $field:ident = $value:expr)*;
            fn $call:ident $([$name:ident])? ($($input:ident: &$request:ty)?) $(-> $response:ty)?;
        )*}
        raw {$(
            $(#[$raw_doc:meta])*
            $raw_id:ident: $raw_method:ident $raw_path:literal, $raw_access:expr;
        )*}
    ) => {
        $(
            $(#[$doc])*
            pub const $id: Endpoint<
                given_or!([$(<$request as ToOwned>::Owned)?] ()),
                given_or!([$($response)?] ()),
            > = {
                let has_response = !stringify!($($response)?).is_empty();
                let defaults = Route {
                    has_input: !stringify!($($request)?).is_empty(),
                    output: if has_response { Output::Json } else { Output::NoContent },
                    ..Route::new(Method::$method, $path, $access)
                };
                Endpoint {
                    route: Route { $($field: $value,)* ..defaults },
                    types: std::marker::PhantomData,
                }
            };
        )*
        $(
            $(#[$raw_doc])*
            pub const $raw_id: Route = Route::new(Method::$raw_method, $raw_path, $raw_access);
        )*

        /// Every route. The admin port serves no others.
        pub const ALL: &[Route] = &[$($id.route,)* $($raw_id,)*];

        impl AdminClient {$(
            $(#[$doc])*
            pub async fn $call(
                &self,
                $($name: &str,)?
                $($input: &$request,)?
            ) -> Result<given_or!([$($response)?] ()), ClientError> {
                self.call($id.route, &[$($name)?], given_or!([$($input)?] &())).await
            }
        )*}
    };
}

pub(crate) use {endpoints, given_or};
