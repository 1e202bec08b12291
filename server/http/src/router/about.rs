//! The builder methods that declare a route's parameters, request body, response and errors.
//!
//! One declaration serves both the checks of a request and the OpenAPI document, so the two cannot
//! disagree. For example, a handler accepts only the declared query parameters.

use super::{AnsweredBy, Body, Gives, Route};
use leasehold_wire::api::Code;
use leasehold_wire::api::schema::Schemas;
use schemars::JsonSchema;
use serde_json::Value;

/// The name and the description of a group of routes.
pub(crate) type Tag = (&'static str, &'static str);

/// A function that returns the JSON schema of a body, and registers in [`Schemas`] the other
/// schemas that this one refers to.
pub(crate) type Shape = fn(&mut Schemas) -> Value;

#[derive(Debug, Clone)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) place: Where,
    pub(crate) description: &'static str,
    pub(crate) required: bool,
    pub(crate) schema: Value,
}

/// The part of a request that has a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Where {
    Query,
    Path,
    Header,
}

impl Parameter {
    pub(crate) fn new(
        place: Where,
        name: &'static str,
        description: &'static str,
        schema: Value,
    ) -> Self {
        Self { name, place, description, required: place == Where::Path, schema }
    }

    pub(crate) fn required(self) -> Self {
        Self { required: true, ..self }
    }
}

/// What the OpenAPI document says about a route.
#[derive(Debug, Clone, Default)]
pub(crate) struct About {
    /// The route's group. A route without one, such as a page of the dashboard, is left out of the
    /// document.
    pub(crate) tag: Option<Tag>,
    pub(crate) summary: &'static str,
    pub(crate) description: &'static str,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) request: Option<Shape>,
    pub(crate) request_optional: bool,
    pub(crate) answer: Option<Shape>,
    /// Whether the document lists the header `Leasehold-Revision`, the sequence number of the
    /// cluster's state, for a successful response. The response to a stale read never has it.
    pub(crate) revised: bool,
    /// Further headers of a successful response: the name, whether it is always sent, and the
    /// description.
    pub(crate) headers: Vec<(&'static str, bool, &'static str)>,
    /// The statuses and error codes of this route, beyond those that `openapi::problems` adds to
    /// all routes of its kind.
    pub(crate) problems: Vec<(u16, Code)>,
}

impl Route {
    pub(crate) fn about(mut self, summary: &'static str, description: &'static str) -> Self {
        (self.about.summary, self.about.description) = (summary, description);
        self
    }

    /// Declares parameters. A route with the parameter `consistency` allows stale reads, which any
    /// node answers from its own state.
    pub(crate) fn with<const N: usize>(mut self, parameters: [Parameter; N]) -> Self {
        self.query
            .extend(parameters.iter().filter(|it| it.place == Where::Query).map(|it| it.name));
        self.about.parameters.extend(parameters);
        if self.query.contains(&"consistency") {
            self.answers = AnsweredBy::Either;
        }
        self
    }

    /// Declares that the request body is a `T` in JSON.
    pub(crate) fn takes<T: JsonSchema + leasehold_wire::api::Shape<'static>>(self) -> Self {
        self.takes_as(Body::Single(T::FIELDS), Schemas::request::<T>)
    }

    /// Like [`Route::takes`], with the size limit of batches.
    pub(crate) fn takes_bulk<T: JsonSchema + leasehold_wire::api::Shape<'static>>(self) -> Self {
        self.takes_as(Body::Bulk(T::FIELDS), Schemas::request::<T>)
    }

    /// Like [`Route::takes`], but the body may be left out.
    pub(crate) fn may_take<T: JsonSchema + leasehold_wire::api::Shape<'static>>(mut self) -> Self {
        self.about.request_optional = true;
        self.takes::<T>()
    }

    pub(crate) fn takes_as(mut self, body: Body, shape: Shape) -> Self {
        (self.body, self.about.request) = (body, Some(shape));
        self
    }

    /// Declares that a successful response is a `T` in JSON.
    pub(crate) fn gives<T: JsonSchema>(self) -> Self {
        self.gives_as(Gives::Json, Schemas::answer::<T>)
    }

    /// Declares a response that is not a single type of `leasehold_wire`, such as a file or a
    /// stream.
    pub(crate) fn gives_as(mut self, gives: Gives, shape: Shape) -> Self {
        (self.gives, self.about.answer) = (gives, Some(shape));
        self
    }

    pub(crate) fn revised(mut self, revised: bool) -> Self {
        self.about.revised = revised;
        self
    }

    pub(crate) fn header(mut self, name: &'static str, always: bool, text: &'static str) -> Self {
        self.about.headers.push((name, always, text));
        self
    }

    /// Declares errors with which the route can respond. This affects only the OpenAPI document.
    pub(crate) fn fails<const N: usize>(mut self, problems: [(u16, Code); N]) -> Self {
        self.about.problems.extend(problems);
        self
    }
}
