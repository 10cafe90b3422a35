//! The binding of handlers to endpoints, which decodes requests and encodes responses.
//!
//! Handlers are boxed before they reach axum, so that its generic code is not instantiated again
//! for each endpoint.

use std::sync::Arc;

use axum::extract::rejection::{BytesRejection, PathRejection};
use axum::extract::{DefaultBodyLimit, FromRequest, Path, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use axum::{Json, Router};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::StatusCode;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::control::AdminBackend;
use crate::admin_api::{ApiResult, Body, Endpoint, Input, Operation, OptionalBody, Query, invalid};

/// The argument of a handler: a request with `N` path parameters and the input `T`.
pub(super) struct Call<const N: usize = 0, T = ()> {
    /// The node that serves the request.
    pub(super) control: Arc<AdminBackend>,
    /// The decoded path parameters, from left to right.
    pub(super) path: [String; N],
    /// The query or body. It is a result so that a handler can report a missing resource first.
    pub(super) input: ApiResult<T>,
}

/// A set of handlers.
#[derive(Default)]
pub(super) struct Routes {
    pub(super) router: Router<Arc<AdminBackend>>,
    /// The names of the endpoints in `router`.
    pub(super) served: Vec<&'static str>,
}

type Parameters = Result<Path<Vec<String>>, PathRejection>;
type Handler =
    dyn Fn(Arc<AdminBackend>, Vec<String>, Request) -> BoxFuture<'static, Response> + Send + Sync;

impl Routes {
    /// Adds the handler of `endpoint`.
    #[must_use]
    pub(super) fn serve<const N: usize, I, R, H, F>(
        self,
        endpoint: Endpoint<N, I, R>,
        handler: H,
    ) -> Self
    where
        I: Decode,
        R: Serialize,
        H: FnOnce(Call<N, I::Value>) -> F + Copy + Send + Sync + 'static,
        F: Future<Output = ApiResult<R>> + Send,
    {
        let status = endpoint.operation.status;
        let boxed: Arc<Handler> = Arc::new(move |control, path, request| {
            Box::pin(async move {
                let input = match I::decode(request).await {
                    Ok(input) => input,
                    Err(rejection) => return rejection.into_response(),
                };
                respond(status, handler(Call { control, path: to_array(path), input }).await)
            })
        });
        self.serve_boxed(endpoint.operation, boxed)
    }

    fn serve_boxed(mut self, operation: &'static Operation, handler: Arc<Handler>) -> Self {
        // A declaration can only name a standard method, and each of those has a filter.
        let Ok(method) = MethodFilter::try_from(operation.method.clone()) else { return self };
        let run = move |State(control): State<Arc<AdminBackend>>,
                        path: Parameters,
                        request: Request| async move {
            match path {
                Ok(Path(path)) => handler(control, path, request).await,
                // For compatibility, only the identity endpoints report an invalid path as JSON.
                Err(rejection) if operation.tag == "identities" => {
                    invalid(&rejection.body_text()).into_response()
                }
                Err(rejection) => rejection.into_response(),
            }
        };
        self.served.push(operation.name);
        Self { router: self.router.route(operation.path, on(method, run)), ..self }
    }

    /// Sets the maximum size of a request body for the handlers that were added so far.
    #[must_use]
    pub(super) fn body_limit(self, bytes: usize) -> Self {
        Self { router: self.router.layer(DefaultBodyLimit::max(bytes)), ..self }
    }

    /// Adds the handlers of `other`.
    #[must_use]
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.served.extend(other.served);
        Self { router: self.router.merge(other.router), ..self }
    }
}

fn to_array<const N: usize>(parameters: Vec<String>) -> [String; N] {
    let mut parameters = parameters.into_iter();
    std::array::from_fn(|_| parameters.next().unwrap_or_default())
}

fn respond<R: Serialize>(status: StatusCode, result: ApiResult<R>) -> Response {
    match result {
        Ok(_) if status == StatusCode::NO_CONTENT => status.into_response(),
        // An explicit status would hide the 500 of a failed serialization.
        Ok(value) if status == StatusCode::OK => Json(value).into_response(),
        Ok(value) => (status, Json(value)).into_response(),
        Err(error) => error.into_response(),
    }
}

type Decoded<T> = Result<ApiResult<T>, BytesRejection>;

/// An input that the server can read from a request.
pub(super) trait Decode: Input {
    /// Reads the input. The outer error ends the request, and the handler receives the inner one.
    fn decode(request: Request) -> impl Future<Output = Decoded<Self::Value>> + Send;
}

impl Decode for () {
    async fn decode(_request: Request) -> Decoded<()> {
        Ok(Ok(()))
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Decode for Query<T> {
    async fn decode(request: Request) -> Decoded<T> {
        let query = axum::extract::Query::<T>::try_from_uri(request.uri());
        Ok(query.map(|query| query.0).map_err(|rejection| invalid(&rejection.body_text())))
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Decode for Body<T> {
    async fn decode(request: Request) -> Decoded<T> {
        let body = Json::<T>::from_request(request, &()).await;
        Ok(body.map(|Json(body)| body).map_err(|rejection| invalid(&rejection.body_text())))
    }
}

impl<T: Serialize + DeserializeOwned + Default + Send + 'static> Decode for OptionalBody<T> {
    async fn decode(request: Request) -> Decoded<T> {
        let body = Bytes::from_request(request, &()).await?;
        Ok(match body.trim_ascii() {
            [] => Ok(T::default()),
            json => serde_json::from_slice::<Option<T>>(json)
                .map(Option::unwrap_or_default)
                .map_err(|error| invalid(&format!("cannot parse the request body: {error}"))),
        })
    }
}
