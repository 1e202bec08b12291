//! The input and output of a route. One declaration serves the checks and the OpenAPI document.

use super::{AnsweredBy, Body, Gives, Route};
use leasehold_wire::api::Code;
use leasehold_wire::api::schema::Schemas;
use schemars::JsonSchema;
use serde_json::Value;

/// The name and the description of a group of routes.
pub(crate) type Tag = (&'static str, &'static str);

/// Makes a schema, and remembers the ones that it refers to.
pub(crate) type Shape = fn(&mut Schemas) -> Value;

#[derive(Debug, Clone)]
pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(crate) place: Where,
    pub(crate) description: &'static str,
    pub(crate) required: bool,
    pub(crate) schema: Value,
}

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

#[derive(Debug, Clone, Default)]
pub(crate) struct About {
    /// A route without one is not part of the API.
    pub(crate) tag: Option<Tag>,
    pub(crate) summary: &'static str,
    pub(crate) description: &'static str,
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) request: Option<Shape>,
    pub(crate) request_optional: bool,
    pub(crate) answer: Option<Shape>,
    /// Whether a successful answer has `Leasehold-Revision`, unless it is stale.
    pub(crate) revised: bool,
    /// More headers of a successful answer: name, required, description.
    pub(crate) headers: Vec<(&'static str, bool, &'static str)>,
    /// Problems beyond the common ones.
    pub(crate) problems: Vec<(u16, Code)>,
}

impl Route {
    pub(crate) fn about(mut self, summary: &'static str, description: &'static str) -> Self {
        (self.about.summary, self.about.description) = (summary, description);
        self
    }

    pub(crate) fn with<const N: usize>(mut self, parameters: [Parameter; N]) -> Self {
        self.query
            .extend(parameters.iter().filter(|it| it.place == Where::Query).map(|it| it.name));
        self.about.parameters.extend(parameters);
        if self.query.contains(&"consistency") {
            self.answers = AnsweredBy::Either;
        }
        self
    }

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

    pub(crate) fn gives<T: JsonSchema>(self) -> Self {
        self.gives_as(Gives::Json, Schemas::answer::<T>)
    }

    /// An answer that is not a single wire type.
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

    pub(crate) fn fails<const N: usize>(mut self, problems: [(u16, Code); N]) -> Self {
        self.about.problems.extend(problems);
        self
    }
}
