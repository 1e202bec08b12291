//! The error of the released calls: [`crate::api::Error`] with the old form of the problem.

#[macro_use]
mod forms;

pub(crate) mod current;

use current::preface;
use leasehold_wire::api;
use leasehold_wire::{Code, Problem};
use std::fmt;
use std::time::Duration;

define_error! {}

impl Error {
    pub(crate) fn invalid(field: &'static str, detail: impl fmt::Display) -> Self {
        let mut problem = Problem::new(400, Code::InvalidRequest, detail.to_string());
        problem.field = Some(field.into());
        Self::Invalid(Box::new(problem))
    }

    pub(crate) fn transport(detail: impl fmt::Display) -> Self {
        Self::Transport { detail: detail.to_string() }
    }
}

impl From<Problem<'static>> for Error {
    fn from(problem: Problem<'static>) -> Self {
        current::Error::from(api::Problem::from(problem)).into()
    }
}

convert_error!(current::Error, api::Problem<'static> => Error);
convert_error!(Error, Problem<'static> => current::Error);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_an_error_say_the_same() {
        for code in Code::ALL {
            let problem = api::Problem::new(400, *code, "detail").with_retry_after_ms(250);
            let current = current::Error::from(problem);
            let released = Error::from(current.clone());
            assert_eq!(released.code(), Some(*code));
            assert_eq!(released.retry_after(), Some(Duration::from_millis(250)));
            assert_eq!(released.to_string(), current.to_string());
            assert_eq!(current::Error::from(released), current);
        }
    }
}
