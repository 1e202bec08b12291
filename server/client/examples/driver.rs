//! The *driver* through which the conformance runner in `plugins/clients/conformance` tests this
//! client.
//!
//! It reads *orders* from standard input, one JSON object per line, such as
//! `{"op":"acquire","id":"a","resource":"r","ttl_ms":3000}`. It runs each order in a task of its
//! own, and prints the results as JSON *events* with the order's `id`. A later order, such as
//! `release`, names its lock by the `id` of the acquire. The runner's README lists all orders and
//! events.

#![allow(clippy::print_stdout, reason = "the runner reads it")]

use futures_util::future::select_all;
use leasehold_client::{
    Acquire, AcquireAll, Belief, BootInstant, Client, Error, Guard, Guards, Lease, Lost, State,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::env::var;
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

struct Driver {
    client: Client,
    /// The lease for acquires with the field `many`, so that hundreds of locks need only one
    /// renewal.
    lease: OnceCell<Lease>,
    /// The lock of each acquire, by the order's id. The `Belief` stays after the guard is gone, so
    /// that the order `state` still works.
    guards: Mutex<HashMap<String, (Belief, Option<Guard>)>>,
    /// The locks of each acquire that named several resources, by the order's id.
    several: Mutex<HashMap<String, Guards>>,
}

tokio::task_local! {
    /// Stands in for the current span of a tracing library.
    static TRACE: Option<String>;
}

/// Prints the event `stopped` when it is dropped, which is how the client stops a leader's task.
struct Term(Value);

impl Drop for Term {
    fn drop(&mut self) {
        say(&self.0, json!({"event": "stopped"}));
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let runtime = tokio::runtime::Runtime::new()?;
    let mut builder = Client::builder()
        .servers(var("LEASEHOLD_SERVER")?.split(','))
        .trace_context(|| TRACE.try_with(Clone::clone).ok().flatten())
        .budget(Duration::from_millis(var("TIMEOUT_MS")?.parse()?));
    builder = var("LEASEHOLD_CREDENTIAL").into_iter().fold(builder, |it, text| it.credential(text));
    builder = var("LEASEHOLD_CREDENTIAL_FILE")
        .into_iter()
        .fold(builder, |it, file| it.credential_file(file));
    builder = var("LEASEHOLD_SERVER_CA").into_iter().fold(builder, |it, file| it.ca_file(file));
    builder = var("PROXY").into_iter().fold(builder, |it, url| it.proxy(url));
    if var("LOG").is_ok() {
        tracing_subscriber::fmt()
            .with_env_filter("leasehold_client=debug")
            .with_ansi(false)
            .with_writer(std::io::stderr)
            .init();
    }
    let driver = Driver {
        client: builder.build()?,
        lease: OnceCell::new(),
        guards: Mutex::default(),
        several: Mutex::default(),
    };
    let (driver, mut running): (&'static Driver, _) = (Box::leak(Box::new(driver)), HashMap::new());
    let mut traces = HashMap::new();
    for line in std::io::stdin().lines() {
        let order: Value = serde_json::from_str(&line?)?;
        let id = order["id"].to_string();
        if order["op"] == "cancel" {
            running.get(&id).map(tokio::task::JoinHandle::abort);
            say(&order, json!({"event": "failed", "kind": "cancelled"}));
        } else {
            if let Some(trace) = order["trace"].as_str() {
                traces.insert(id.clone(), trace.to_owned());
            }
            let trace = traces.get(&id).cloned();
            let answer = async move {
                say(&order, driver.obey(&order).await.unwrap_or_else(|it| failed(&it)))
            };
            running.insert(id, runtime.spawn(TRACE.scope(trace, answer)));
        }
    }
    std::process::exit(0)
}

/// Prints an event with the id of its order.
fn say(order: &Value, mut event: Value) {
    event["id"] = order["id"].clone();
    println!("{event}");
}

fn failed(error: &Error) -> Value {
    let kind = match error {
        Error::Held(_) | Error::WaitTimeout(_) | Error::WouldDeadlock(_) | Error::Shed(_) => {
            "not_acquired"
        }
        Error::Denied(_) => "denied",
        Error::Ended(_) => "lost",
        Error::Invalid(_) => "invalid",
        _ => "unavailable",
    };
    let problem = json!(error.problem());
    let holders: Vec<_> =
        problem["holders"].as_array().into_iter().flatten().map(|it| &it["client_id"]).collect();
    json!({"event": "failed", "kind": kind, "code": problem["code"], "holders": holders, "detail": error.to_string()})
}

fn time(order: &Value, name: &str) -> Duration {
    Duration::from_millis(order[name].as_u64().unwrap_or_default())
}

fn deadline(order: &Value) -> Duration {
    order["deadline_ms"].as_u64().map_or(Duration::MAX, Duration::from_millis)
}

/// The order's `permits`. A value that does not fit into `u16` becomes 0, which the client refuses
/// too.
fn permits(order: &Value) -> u16 {
    serde_json::from_value(order["permits"].clone()).unwrap_or(0)
}

fn fail_if_told(order: &Value, guard: &Guard) {
    if order["fails"] == true {
        guard.fail();
    }
}

async fn lead(client: Client, order: Value) -> Result<Value, Error> {
    let resource = order["resource"].as_str().unwrap_or_default();
    let mut candidate = client.lead(resource).ttl(time(&order, "ttl_ms"));
    for (name, value) in order["metadata"].as_object().into_iter().flatten() {
        candidate = candidate.metadata(name, value.as_str().unwrap_or_default());
    }
    let call = candidate.run(async move |guard| {
        let _term = Term(order.clone());
        say(&order, json!({"event": "leading", "token": guard.token()}));
        std::future::pending::<()>().await;
    });
    call.await?;
    Ok(json!({"event": "ended"}))
}

impl Driver {
    fn request_all(&self, order: &Value) -> AcquireAll {
        let names: Vec<String> =
            serde_json::from_value(order["resources"].clone()).unwrap_or_default();
        let mut request = self.client.acquire_all(names).ttl(time(order, "ttl_ms"));
        for id in order["holding"].as_array().into_iter().flatten() {
            if let Some((_, Some(guard))) = self.guards.lock().get(&id.to_string()) {
                request = request.holding(guard);
            }
        }
        let fields = order.as_object().into_iter().flatten();
        fields.fold(request, |request, (name, _)| match name.as_str() {
            "wait_ms" => request.wait(time(order, name)),
            "max_hold_ms" => request.max_hold(time(order, name)),
            "hold_target_ms" => request.hold_target(time(order, name)),
            "shared" => request.shared(),
            "shed_early" => request.shed_early(),
            _ => request,
        })
    }

    async fn acquire_all(&'static self, order: &Value) -> Result<Value, Error> {
        if order.get("permits").is_some() {
            // `AcquireAll` has no method `permits`, so a Rust program cannot make this mistake.
            return Ok(json!({"event": "failed", "kind": "invalid", "detail": "no `permits`"}));
        }
        let Ok(guards) = tokio::time::timeout(deadline(order), self.request_all(order)).await
        else {
            return Ok(json!({"event": "failed", "kind": "cancelled"}));
        };
        let guards = guards?;
        let tokens: HashMap<_, _> = guards.iter().map(|it| (it.resource(), it.token())).collect();
        let event = json!({"event": "acquired", "tokens": tokens});
        let beliefs = guards.iter().map(Guard::belief);
        let loss = select_all(beliefs.map(|it| Box::pin(async move { it.lost().await })));
        let (id, order) = (order["id"].to_string(), order.clone());
        self.several.lock().insert(id.clone(), guards);
        tokio::spawn(async move {
            let (why, ..) = loss.await;
            if why != Lost::Released {
                say(&order, json!({"event": "lost", "detail": why.to_string()}));
            }
            if why == Lost::Closed {
                self.several.lock().remove(&id);
            }
        });
        Ok(event)
    }

    async fn request(&self, order: &Value) -> Result<Acquire, Error> {
        let (resource, ttl) =
            (order["resource"].as_str().unwrap_or_default(), time(order, "ttl_ms"));
        let mut request = match order["many"] == true {
            true => {
                self.lease.get_or_try_init(|| self.client.open_lease(ttl)).await?.acquire(resource)
            }
            false => self.client.acquire(resource).ttl(ttl),
        };
        for id in order["holding"].as_array().into_iter().flatten() {
            if let Some((_, Some(guard))) = self.guards.lock().get(&id.to_string()) {
                request = request.holding(guard);
            }
        }
        let fields = order.as_object().into_iter().flatten();
        Ok(fields.fold(request, |request, (name, _)| match name.as_str() {
            "permits" => request.permits(permits(order)),
            "period" => request.period(order[name].as_str().unwrap_or_default()),
            "until_success" if order[name] == true => request.until_success(),
            "alert_after_ms" => request.alert_after(time(order, name)),
            "wait_ms" => request.wait(time(order, name)),
            "max_hold_ms" => request.max_hold(time(order, name)),
            "hold_target_ms" => request.hold_target(time(order, name)),
            "shared" => request.shared(),
            "shed_early" => request.shed_early(),
            _ => request,
        }))
    }

    /// Carries out an order, and returns the event that answers it.
    async fn obey(&'static self, order: &Value) -> Result<Value, Error> {
        let id = order["id"].to_string();
        let belief = self.guards.lock().get(&id).map(|it| it.0.clone());
        Ok(match (order["op"].as_str().unwrap_or_default(), belief) {
            ("lead", _) => lead(self.client.clone(), order.clone()).await?,
            ("leader", _) => {
                let resource = order["resource"].as_str().unwrap_or_default();
                let leader = self.client.leader(resource).await?.map(|it| {
        json!({"client_id": it.client_id, "token": it.token, "metadata": it.metadata})
    });
                json!({"event": "leader", "leader": leader})
            }
            ("acquire", _) if order.get("resources").is_some() => self.acquire_all(order).await?,
            ("acquire", _) => {
                let Ok(guard) =
                    tokio::time::timeout(deadline(order), self.request(order).await?).await
                else {
                    return Ok(json!({"event": "failed", "kind": "cancelled"}));
                };
                let guard = guard?;
                let (belief, order) = (guard.belief(), order.clone());
                let headers = HashMap::from(guard.fencing_headers());
                let event = json!({"event": "acquired", "token": guard.token(), "slot": guard.slot(), "headers": headers});
                self.guards.lock().insert(id.clone(), (guard.belief(), Some(guard)));
                tokio::spawn(async move {
                    let why = belief.lost().await;
                    if why != Lost::Released {
                        say(&order, json!({"event": "lost", "detail": why.to_string()}));
                    }
                    if why == Lost::Closed && order["hangs"] != true {
                        self.guards.lock().insert(id, (belief, None));
                    }
                });
                event
            }
            ("release", _) => {
                let guard = self.guards.lock().get_mut(&id).and_then(|it| it.1.take());
                if let Some(guard) = guard {
                    fail_if_told(order, &guard);
                    guard.release().await?;
                }
                let several = self.several.lock().remove(&id);
                if let Some(guards) = several {
                    guards.iter().for_each(|guard| fail_if_told(order, guard));
                    guards.release().await?;
                }
                json!({"event": "released"})
            }
            ("state", Some(belief)) => {
                let end = Instant::now() + time(order, "spin_ms");
                while Instant::now() < end {}
                let state = match belief.state() {
                    State::Held => "held",
                    State::Uncertain => "uncertain",
                    State::Lost => "lost",
                };
                json!({"event": "state", "state": state, "remaining_ms": belief.remaining().as_millis()})
            }
            ("once", _) => {
                let request = self.request(order).await?;
                let ran = request.run_if_free(time(order, "at_least_ms"), async |guard| {
                    tokio::time::sleep(time(order, "work_ms")).await;
                    fail_if_told(order, guard);
                });
                json!({"event": "ran", "ran": ran.await?.is_some()})
            }
            ("close", _) => {
                json!({"event": "closed", "freed": self.client.close(time(order, "timeout_ms")).await})
            }
            ("clock", _) => {
                json!({"event": "clock", "boot_ms": BootInstant::now().since_start().as_millis()})
            }
            ("cycles", _) => {
                let count = |name: &str| 0..order[name].as_u64().unwrap_or_default();
                let workers = count("workers").map(|worker| async move {
                    for _ in count("cycles") {
                        self.client.acquire(format!("rust/{worker}")).await?.release().await?;
                    }
                    Ok::<_, Error>(())
                });
                futures_util::future::try_join_all(workers).await?;
                json!({"event": "cycled"})
            }
            _ => json!({"event": "unsupported"}),
        })
    }
}
