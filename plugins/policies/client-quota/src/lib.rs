//! The built-in policy `client-quota`, which limits how many locks a client may hold and wait for.
//!
//! The node supplies the counts in `load.client_held` and `load.client_queued`. They normally cover
//! one client's locks in the whole service. The *binding*, which applies this policy to some
//! resources, can change that with its option `count_by`, for example to count the locks of all
//! clients on those resources.
//!
//! A client that has reached `max_held` is denied. One that has only reached `max_queued` loses its
//! wait, so it gets the lock only if that is free.

use leasehold_policy::{Changes, Key, Load, Outcome, Policy, Request, Settings};

const MAX_HELD: Key = Key::int(
    "max_held",
    "The most locks that may be held or waited for. The binding says whose count.",
)
.default_int(10);
const MAX_QUEUED: Key =
    Key::int("max_queued", "A client with this many waiting requests may not wait again.");

struct ClientQuota;
leasehold_policy::export_policy!(ClientQuota);

impl Policy for ClientQuota {
    const KEYS: &[Key] = &[MAX_HELD, MAX_QUEUED];

    fn evaluate(request: &Request, load: &Load, settings: &Settings) -> Outcome {
        if request.is_renewal() {
            return Outcome::allow();
        }
        let (held, queued) = (u64::from(load.client_held), u64::from(load.client_queued));
        let max = settings.int(&MAX_HELD);
        // Waiting requests count too. Otherwise a client could queue for more locks than its quota,
        // and be denied only after waiting for them.
        if held + queued >= max {
            let reason = format!("held: {held}, waited for: {queued}; the quota is {max}");
            return Outcome::deny("quota_exceeded", reason);
        }
        let may_wait = settings.optional_int(&MAX_QUEUED).is_none_or(|max| queued < max);
        if request.wait_ms > 0 && !may_wait {
            return Outcome::adjust(Changes { wait_ms: Some(0), ..Changes::NONE });
        }
        Outcome::allow()
    }
}
