//! The locks whose blocks enclose the running future. A spawned task inherits none of them.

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

pub(crate) async fn inside<T>(client: Client, guard: &Guard, work: impl Future<Output = T>) -> T {
    let mut blocks = BLOCKS.try_with(Vec::clone).unwrap_or_default();
    blocks.push(Block { client, resource: guard.resource().to_owned(), token: guard.token() });
    BLOCKS.scope(blocks, work).await
}

/// Only this client's grants, since the service refuses those of another.
pub(crate) fn held_by(client: &Client) -> impl Iterator<Item = (String, u64)> {
    let is_own = |block: &Block| {
        Arc::ptr_eq(&block.client.inner, &client.inner)
            && block.client.client_id == client.client_id
    };
    let blocks = BLOCKS.try_with(Vec::clone).unwrap_or_default();
    blocks.into_iter().filter(is_own).map(|block| (block.resource, block.token))
}

/// Says so if the caller's own grant of the same resource is in the way.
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
