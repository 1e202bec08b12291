//! The client against scripted servers, and the Rust fence.

mod calls;
mod combining;
mod fence;
mod holding;
mod jobs;
mod library;
mod nodes;
mod recipes;
mod retry;
mod settings;
mod turns;
mod waiting;
mod watch;

use leasehold_client::Client;
use leasehold_client::wire::{HexId, LeaseOpened};
use leasehold_client_fake::{Fake, Received, Reply};

async fn fake(handler: impl FnMut(&Received) -> Reply + Send + 'static) -> (Fake, Client) {
    let fake = Fake::start(handler).await.expect("a port");
    let client = client(&fake);
    (fake, client)
}

fn lease_opened(ttl_ms: u64, valid_for_ms: u64) -> Reply {
    let opened = LeaseOpened {
        remaining_ms: None,
        lease_id: HexId(7),
        client_id: "c".into(),
        ttl_ms,
        expires_in_ms: valid_for_ms,
        valid_for_ms,
    };
    Reply::json(200, &opened)
}

fn client(server: &Fake) -> Client {
    Client::builder().server(server.url()).client_id("c").build().expect("legal settings")
}

fn count(received: &[Received], path: &str) -> usize {
    received.iter().filter(|received| received.path() == path).count()
}

fn requests_to(fake: &Fake, path: &str) -> Vec<Received> {
    fake.received().into_iter().filter(|received| received.path() == path).collect()
}

fn acquires(fake: &Fake) -> Vec<Received> {
    requests_to(fake, "/v1/acquire-lock")
}
