//! Verifies JSON Web Tokens (JWTs), fetches their issuers' keys, and matches their claims against
//! conditions. The module `jwt_callers` uses this to find the credential of a JWT.

pub(crate) mod claims;
pub(crate) mod fetch;
pub(crate) mod issuer;
mod jwk;
pub(crate) mod key_set;
pub(crate) mod owners;
pub(crate) mod verify;
