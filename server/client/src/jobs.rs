//! The calls that list and forget scheduled jobs. A *job* is a lock whose last runs the service
//! remembers.

use crate::answer::Answer;
use crate::call::Call;
use crate::client::Client;
use crate::error::Error;
use crate::pages::Pages;
use crate::wire::{Job, JobForgotten, JobState};
use hyper::Method;

impl Client {
    /// The jobs whose names start with `prefix`, with their last runs. Overdue and failed jobs come
    /// first. With a `state`, only the jobs in that state are listed.
    #[must_use]
    pub fn jobs(&self, prefix: &str, state: Option<JobState>) -> Pages<Job<'static>> {
        let prefix = (!prefix.is_empty()).then(|| ("prefix", prefix.to_owned()));
        let state = state.map(|state| ("state", state.to_string()));
        Pages::new(self, "/v1/jobs", prefix.into_iter().chain(state).collect())
    }

    /// Forgets a job with its runs and its alert, so that any of its periods can run again.
    /// `reason` goes into the audit record.
    ///
    /// # Errors
    /// [`Error::Held`] during a run, and [`Error::Problem`] with `not_found` if there is no such
    /// job. [`Error::OutcomeUnknown`] if the response was lost: a retry could forget a newer run.
    pub async fn forget_job(
        &self,
        resource: &str,
        reason: Option<&str>,
    ) -> Result<Answer<JobForgotten<'static>>, Error> {
        let query = [("resource", resource)].into_iter().chain(reason.map(|it| ("reason", it)));
        self.run(Call::change(Method::DELETE, "/v1/jobs", query)).await
    }
}
