//! Tracks which locks the running code holds, so that a nested acquire can *declare* them: it lists
//! them in its request, and the service can then detect that its wait would deadlock.
//!
//! `Acquire::run_if_free` and `Lead::run` run the application's task under a lock. That scope is a
//! *block*. A task-local list has the blocks that enclose the running future. A spawned task
//! inherits none of them.

use crate::client::Client;
use crate::error::Error;
use crate::guard::Guard;
use std::sync::Arc;

#[derive(Clone)]
struct Block {
    client: Client,
    resource: String,
    token: u64,
}

tokio::task_local! {
    static BLOCKS: Vec<Block>;
}

/// Runs `work` as a block of the guard's lock.
pub(crate) async fn inside<T>(client: Client, guard: &Guard, work: impl Future<Output = T>) -> T {
    let mut blocks = BLOCKS.try_with(Vec::clone).unwrap_or_default();
    blocks.push(Block { client, resource: guard.resource().to_owned(), token: guard.token() });
    BLOCKS.scope(blocks, work).await
}

/// The resource and token of each enclosing block of this client. The blocks of other clients are
/// left out, because the service refuses an acquire that declares another client's grant.
pub(crate) fn held_by(client: &Client) -> impl Iterator<Item = (String, u64)> {
    let is_own = |block: &Block| {
        Arc::ptr_eq(&block.client.inner, &client.inner)
            && block.client.client_id == client.client_id
    };
    let blocks = BLOCKS.try_with(Vec::clone).unwrap_or_default();
    blocks.into_iter().filter(is_own).map(|block| (block.resource, block.token))
}

/// Adds a hint to the error if the acquire is blocked by the caller's own grant of the same lock.
pub(crate) fn explain(error: &mut Error, own_token: u64) {
    let problem = match error {
        Error::WouldDeadlock(problem) => problem,
        Error::Held(problem)
            if problem.holders.iter().flatten().any(|it| it.token == own_token) =>
        {
            problem
        }
        _ => return,
    };
    problem.detail += "; the caller already holds this lock, and locks are not reentrant";
}
