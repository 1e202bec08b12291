//! The PostgreSQL kit and its test.
//!
//! | file | holds |
//! | --- | --- |
//! | `connect`, `pooler` | connections; detecting shared sessions |
//! | `kit`, `scripts` | install, status and remove, and their SQL |
//! | `findings`, `frozen`, `integrity`, `protected` | the checks of `fence status` |
//! | `test`, `schemas`, `session`, `statement` | `fence test`, and the statements that it races |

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
