//! JWTs: their check, their issuers' keys, and whom they identify.

pub(crate) mod claims;
pub(crate) mod fetch;
pub(crate) mod issuer;
mod jwk;
pub(crate) mod key_set;
pub(crate) mod owners;
pub(crate) mod verify;
