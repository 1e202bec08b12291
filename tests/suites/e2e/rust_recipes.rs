//! The snippets of the Rust client's README against the real service.

use std::time::Duration;

use leasehold_client::{Client, Error};
use tokio::sync::Notify;

use crate::server;

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test]
async fn transfers_in_opposite_directions_do_not_deadlock() {
    let server = server();
    let client = Client::new(server.url()).expect("the address is right");
    let transfer = async |from: &str, to: &str| {
        let locks = client.acquire_all([from, to]).wait(MINUTE).await?;
        assert!(locks.token("a")? < locks.token("b")?);
        locks.release().await
    };
    tokio::try_join!(transfer("a", "b"), transfer("b", "a")).expect("both succeed");
}

#[tokio::test]
async fn a_waiter_gets_the_slot_that_is_freed() -> Result<(), Error> {
    let server = server();
    let request = Client::new(server.url())?.acquire("pool").permits(2);
    let _first = request.clone().await?;
    let second = request.clone().await?;
    assert!(matches!(request.clone().await, Err(Error::Held(_))));
    let (third, _) = tokio::try_join!(request.wait(MINUTE).guard(), second.release())?;
    assert_eq!(third.slot(), Some(1));
    Ok(())
}

#[tokio::test]
async fn a_leader_that_shuts_down_frees_its_lock() -> Result<(), Error> {
    let server = server();
    let (client, observer) = (Client::new(server.url())?, Client::new(server.url())?);
    let leads = Notify::new();
    let call = client.lead("job").ttl(MINUTE).metadata("url", "here").run(async |_| {
        leads.notify_one();
        std::future::pending::<()>().await;
    });
    let shutdown = async {
        leads.notified().await;
        assert_eq!(observer.leader("job").await?.expect("a leader").metadata["url"], "here");
        Ok::<_, Error>(client.close(MINUTE).await)
    };
    assert_eq!(tokio::try_join!(call, shutdown)?, (None, true));
    assert_eq!(observer.leader("job").await?, None);
    Ok(())
}
