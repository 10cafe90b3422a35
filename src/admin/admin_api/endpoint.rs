//! The types that describe an endpoint to the router, the CLI and the OpenAPI generator.

use std::marker::PhantomData;

use http::{Method, StatusCode};
use serde::Serialize;

/// An endpoint with `N` path parameters, the [`Input`] `I` and the response `R`.
pub struct Endpoint<const N: usize, I, R> {
    /// The description of the endpoint.
    pub operation: &'static Operation,
    pub(super) types: PhantomData<fn(I) -> R>,
}

// The derived implementations would require `I` and `R` to be `Copy`.
impl<const N: usize, I, R> Copy for Endpoint<N, I, R> {}

impl<const N: usize, I, R> Clone for Endpoint<N, I, R> {
    fn clone(&self) -> Self {
        *self
    }
}

/// The description of an endpoint. It is not generic, so the code that uses it is compiled once.
pub struct Operation {
    /// The name of the endpoint's constant.
    pub name: &'static str,
    /// The OpenAPI tag.
    pub tag: &'static str,
    /// The summary sentence, optionally followed by a description.
    pub text: &'static str,
    /// The HTTP method.
    pub method: Method,
    /// The path, in which each parameter is a whole segment such as `{name}`.
    pub path: &'static str,
    /// The part of the request that carries the input.
    pub input: InputKind,
    /// A function that returns the name of the input's Rust type.
    pub input_type: fn() -> &'static str,
    /// The status of a successful response. A response with 204 has no body.
    pub status: StatusCode,
    /// A function that returns the name of the response's Rust type.
    pub response_type: fn() -> &'static str,
}

/// The part of a request that carries its input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputKind {
    /// The request has no input apart from its path.
    None,
    /// The query string.
    Query,
    /// A JSON body.
    Body,
    /// A JSON body that may be omitted.
    OptionalBody,
}

/// The input of an endpoint: `()`, [`Query`], [`Body`] or [`OptionalBody`].
pub trait Input: 'static {
    /// The value that the client sends and the handler receives.
    type Value: Serialize + Send;
    /// The part of the request that carries the value.
    const KIND: InputKind;
}

impl Input for () {
    type Value = ();
    const KIND: InputKind = InputKind::None;
}

/// A query string with the fields of `T`. A boolean field must default to `false`.
pub struct Query<T>(PhantomData<T>);

impl<T: Serialize + Send + 'static> Input for Query<T> {
    type Value = T;
    const KIND: InputKind = InputKind::Query;
}

/// A JSON body of the type `T`.
pub struct Body<T>(PhantomData<T>);

impl<T: Serialize + Send + 'static> Input for Body<T> {
    type Value = T;
    const KIND: InputKind = InputKind::Body;
}

/// A JSON body that has the default value of `T` if it is empty or `null`.
pub struct OptionalBody<T>(PhantomData<T>);

impl<T: Serialize + Send + 'static> Input for OptionalBody<T> {
    type Value = T;
    const KIND: InputKind = InputKind::OptionalBody;
}

/// Returns the number of parameters in `path`.
pub(super) const fn parameter_count(path: &str) -> usize {
    let (mut bytes, mut count) = (path.as_bytes(), 0);
    while let [first, rest @ ..] = bytes {
        count += (*first == b'{') as usize;
        bytes = rest;
    }
    count
}
