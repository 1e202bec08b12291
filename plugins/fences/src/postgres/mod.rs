//! `leasehold fence` for PostgreSQL: installs, inspects, removes and tests the *kit*.
//!
//! The kit is the schema `leasehold`, whose SQL functions record the highest fencing token of each
//! resource, and refuse lower tokens. Its source is `postgres/install.sql`.
//!
//! | file | holds |
//! | --- | --- |
//! | `connect`, `pooler` | connections; detecting a pooler that shares sessions |
//! | `kit`, `scripts` | install, status and remove, and their SQL |
//! | `findings`, `frozen`, `integrity`, `protected` | the checks of `fence status` |
//! | `test`, `schemas`, `session`, `statement` | `fence test`, and the statements that it runs |

mod connect;
mod findings;
mod frozen;
mod integrity;
mod kit;
mod pooler;
mod protected;
mod schemas;
mod scripts;
mod session;
mod statement;
mod test;

pub use crate::isolation::Isolation;
pub use connect::Database;
pub use kit::{
    Installed, Removal, Removed, Status, highest, install, install_script, remove, status,
};
pub use protected::Protected;
pub use scripts::{INSTALL, VERSION, remove_script};
pub use session::Transactions;
pub use test::test;
