//! `leasehold lock`: shows one lock with its holders and its queue of waiters. `leasehold why` uses
//! the same tables.

use crate::duration::human;
use crate::escape::escape;
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use crate::{holder, when};
use leasehold_wire::api::{Holder, Lock, Semaphore, Waiter};

const AFTER: &str = "\
Example:
  leasehold lock payments/invoice/42";

/// Show the holders and waiters of a lock
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// The name of the lock
    resource: String,
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let query = [("resource", Some(given.resource.as_str()))];
    service.show(&service.get::<Lock<'static>>("/v1/lock", &query).await?, render)
}

fn render(lock: &Lock<'_>) -> String {
    let token = lock.last_token.map(|token| format!(" The last token was {token}."));
    let token = token.unwrap_or_default();
    let name = escape(&lock.resource);
    if lock.holders.is_empty() && lock.queue.is_empty() {
        return format!("{name} is free.{token}");
    }
    let usage = lock.semaphore.as_ref().map(|it| format!(" {}", usage(it))).unwrap_or_default();
    let mut text = match lock.holders.len() {
        0 => format!("{name} is free.{token}\n"),
        _ => format!(
            "{name} is held.{usage}\n\n{}\n",
            holders(&lock.holders, lock.semaphore.as_ref())
        ),
    };
    text.push('\n');
    match lock.queue_length {
        0 => text.push_str("There are no waiters."),
        all => {
            text.push_str(&waiters(&lock.queue).to_string());
            if all > lock.queue.len() {
                text.push_str(&format!("\n... {all} in total"));
            }
        }
    }
    if let Some((wait, hold)) = lock.predicted_wait_ms.zip(lock.typical_hold_ms) {
        let (wait, hold) = (human(wait), human(hold));
        text.push_str(&format!(
            "\n\nRecent holders kept it for about {hold}, so a new waiter would wait about {wait}."
        ));
    }
    text
}

pub(crate) fn usage(semaphore: &Semaphore) -> String {
    format!("{} of {} permits are taken.", semaphore.used, semaphore.permits)
}

pub(crate) fn holders(holders: &[Holder<'_>], semaphore: Option<&Semaphore>) -> Table {
    let table = Table::of(holders)
        .column("HOLDER", holder::label_of)
        .column("TOKEN", |one| one.token)
        .column("MODE", |one| holder::mode(one.mode))
        .optional("SLOT", |one| semaphore.and_then(|it| it.slot_of(one.token)))
        .column("SINCE", |one| when::both(one.granted_at))
        .optional("ENDS IN", |one| one.expires_in_ms.map(human))
        .optional("FROM", |one| one.address.as_deref())
        .optional("RENEWED", |one| one.renewed_at.map(when::ago))
        .column("NOTE", holder::note_of)
        .table();
    if semaphore.is_some() { table } else { table.without("SLOT") }
}

pub(crate) fn waiters(waiters: &[Waiter<'_>]) -> Table {
    Table::of(waiters)
        .column("#", |one| one.position)
        .column("WAITER", |one| holder::label(&one.client_id, one.principal.as_deref()))
        .column("MODE", |one| match one.permits {
            Some(permits) => format!("permit (limit {permits})"),
            None => holder::mode(one.mode).to_owned(),
        })
        .column("PRIORITY", |one| one.priority)
        .column("WAITED", |one| human(one.waiting_ms))
        .optional("FROM", |one| one.address.as_deref())
        .column("NOTE", |one| {
            // A waiter is `attached` while it has an open request. It is `called` when its turn has
            // come, and the lock is kept for it while the policies check it again.
            let away = (!one.attached).then_some("connection lost, place kept");
            holder::note(
                away.or(one.called.then_some("its turn, being evaluated")),
                &[&one.metadata],
            )
        })
        .table()
}
