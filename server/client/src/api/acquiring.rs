//! A lock request that ends with the current types.

use super::{Error, Grant};
use crate::answer::Answer;
use crate::guard::Guard;
use std::pin::Pin;

/// A [`crate::Acquire`] whose grant and error are the current types; await it for a [`Guard`].
#[derive(Debug, Clone)]
#[must_use = "no request is sent until it is awaited"]
pub struct Acquiring(crate::Acquire);

impl crate::Acquire {
    /// Ends the request with the types of [`crate::api`], whose refusal names the principals.
    pub fn api(self) -> Acquiring {
        Acquiring(self)
    }
}

impl Acquiring {
    /// Acquires the lock, and leaves renewal and release to the caller. Fails like
    /// [`crate::Acquire::guard`].
    pub async fn grant(self) -> Result<Answer<Grant<'static>>, Error> {
        self.0.request_grant().await
    }
}

impl IntoFuture for Acquiring {
    type Output = Result<Guard, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.0.request_guard())
    }
}
