//! Converts between the API's types and the types that wasmtime generates from the policy interface
//! in `plugins/wit`.
//!
//! A policy's output is untrusted. So on the way back, each text is cut to a limit and loses its
//! control characters, and each list and delay is limited too.
//!
//! A *binding* applies a policy, with settings, to some locks. The policy's function `prepare`
//! digests those settings ahead of the requests, and says which optional inputs it needs.

use super::errors::{Failure, MESSAGE_BYTES, Problem, clean};
use leasehold_wire::api::policy::{
    HOLDERS_MAX, PolicyAbout, PolicyLoad, PolicyOperation, PolicyOutcome, PolicyRequest,
    SettingHelp, SettingValue, Settings, Verdict,
};
use leasehold_wire::api::{EndedHow, Mode, PolicyFacts, PolicyInput};
use std::sync::OnceLock;

pub(super) use additions::leasehold::policy0_2_0::facts as facts_wit;
pub(super) use world::leasehold::policy::types as wit;

/// The generated Rust types for version 0.1.0 of the interface.
pub(super) mod world {
    wasmtime::component::bindgen!({ path: "../wit/policy.wit", world: "policy" });
}

/// The generated Rust types for the exports that version 0.2.0 adds.
pub(super) mod additions {
    wasmtime::component::bindgen!({
        path: ["../wit/policy.wit", "../wit/0.2.0"],
        world: "leasehold:policy/additions@0.2.0",
        with: { "leasehold:policy/types@0.1.0": super::world::leasehold::policy::types },
    });
}

/// The limit on the data that `prepare` returns. That data is copied into the instance for every
/// evaluation.
pub(super) const DATA_BYTES: usize = 48 << 10;
/// The limit on a short text, such as a denial's code or a setting's key.
const NAME_BYTES: usize = 64;
/// The most notes that are kept of one verdict.
pub(super) const NOTES: usize = 8;
pub(super) const NOTE_BYTES: usize = 256;
/// The longest retry delay that a policy can give a client: one hour. A client that obeyed an
/// unlimited delay might never come back.
const RETRY_MS_MAX: u32 = 3_600_000;
/// The code of a *pause*: a denial that holds only for a time. A policy appends `:` and that time
/// in milliseconds.
const NOT_YET_CODE: &str = "leasehold:not_yet";
/// The most settings of one binding.
const SETTINGS: usize = 32;
const SETTINGS_BYTES: usize = 4 << 10;
/// The limit on a policy's description as JSON. The descriptions of all its versions must fit into
/// one value of the catalog, the cluster's replicated map from keys to bytes.
const ABOUT_BYTES: usize = 8 << 10;

/// A binding's settings, checked against the size limits and converted for calls of the policy.
///
/// A value caches the result of the policy's `prepare` function, so it must be used with only one
/// policy.
#[derive(Debug, Clone, Default)]
pub struct Prepared {
    pub(super) given: Vec<wit::Setting>,
    /// The answer of the policy's `prepare`.
    pub(super) answer: OnceLock<Result<facts_wit::Prepared, Failure>>,
}

/// The *facts* (optional inputs) that a policy reads with a binding's settings.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Needs {
    /// The locks that the caller holds.
    pub holding: bool,
    /// The previous grant.
    pub previous: bool,
    /// The age of a grant, which only a renewal has.
    pub held: bool,
}

/// The arguments of one evaluation. A policy of version 0.1.0 gets no facts and no data.
#[derive(Clone, Copy)]
pub(super) struct Input<'a> {
    pub(super) asked: &'a PolicyInput,
    pub(super) facts: Option<&'a facts_wit::Facts>,
    pub(super) settings: &'a [wit::Setting],
    pub(super) data: &'a [u8],
}

impl Prepared {
    /// Fails above 32 keys or 4 KiB of JSON.
    pub fn new(settings: &Settings) -> Result<Self, Problem> {
        within("settings", settings.len(), SETTINGS)?;
        within("bytes of settings", json_bytes(settings), SETTINGS_BYTES)?;
        let settings = settings.clone().into_iter().map(|(key, value)| {
            let value = match value {
                SettingValue::Flag(flag) => wit::Value::Flag(flag),
                SettingValue::Int(int) => wit::Value::Int(int),
                SettingValue::Text(text) => wit::Value::Text(text),
                SettingValue::Texts(texts) => wit::Value::Texts(texts),
            };
            wit::Setting { key, value }
        });
        Ok(Self { given: settings.collect(), answer: OnceLock::new() })
    }

    /// Whether the policy gets the names of the locks that the caller holds, with these settings.
    /// It is false until `prepare` has run.
    pub(crate) fn reveals_holding(&self) -> bool {
        matches!(self.answer.get(), Some(Ok(prepared)) if prepared.needs.holding)
    }
}

fn within(what: &str, measured: usize, limit: usize) -> Result<(), Problem> {
    Problem::above(what, measured, limit).map_or(Ok(()), Err)
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).map_or(usize::MAX, |json| json.len())
}

pub(super) fn request(request: &PolicyRequest) -> wit::Request {
    let metadata = request.metadata.0.iter();
    wit::Request {
        operation: match request.operation {
            PolicyOperation::Acquire => wit::Operation::Acquire,
            PolicyOperation::Renew => wit::Operation::Renew,
        },
        resource_name: request.resource.clone(),
        domain: request.domain.clone(),
        client_id: request.client_id.clone(),
        principal: request.principal.clone(),
        mode: match request.mode {
            Mode::Exclusive => wit::Mode::Exclusive,
            Mode::Shared => wit::Mode::Shared,
        },
        ttl_ms: request.ttl_ms,
        wait_ms: request.wait_ms,
        priority: request.priority,
        metadata: metadata.map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        received_ms: request.received_ms,
    }
}

pub(super) fn load(load: &PolicyLoad) -> wit::Load {
    let holders = load.resource_holders.iter().take(HOLDERS_MAX).map(|holder| wit::Holder {
        client_id: holder.client_id.clone(),
        held_ms: holder.held_ms,
        remaining_ms: holder.remaining_ms,
    });
    wit::Load {
        queue_depth: load.queue_depth,
        resource_holders: holders.collect(),
        client_held: load.client_held,
        client_queued: load.client_queued,
        node_inflight: load.node_inflight,
        node_limit: load.node_limit,
        p50_us: load.p50_us,
        p99_us: load.p99_us,
        raft_lag: load.raft_lag,
    }
}

/// Converts the facts, and leaves out those that the policy has not asked for. Otherwise its input
/// would depend on which facts other bindings happen to need.
pub(super) fn facts(facts: &PolicyFacts, needs: facts_wit::Needs) -> facts_wit::Facts {
    let previous = facts.previous.filter(|_| needs.previous).map(|previous| {
        facts_wit::PreviousGrant { how: ended_how(previous.how), ended_ms: previous.ended_ms }
    });
    facts_wit::Facts {
        holding: if needs.holding { facts.holding.clone() } else { Vec::new() },
        previous,
        waited_ms: facts.waited_ms,
        held_ms: facts.held_ms,
        permits: facts.permits,
    }
}

fn ended_how(how: EndedHow) -> facts_wit::EndedHow {
    match how {
        // `Cancelled` cannot occur here, because only a wait can be cancelled, and never a grant.
        EndedHow::Released | EndedHow::Cancelled => facts_wit::EndedHow::Released,
        EndedHow::Expired => facts_wit::EndedHow::Expired,
        EndedHow::Forced => facts_wit::EndedHow::Forced,
        EndedHow::Revoked => facts_wit::EndedHow::Revoked,
        EndedHow::PassedOn => facts_wit::EndedHow::PassedOn,
        EndedHow::Restored => facts_wit::EndedHow::Restored,
    }
}

fn name(text: String) -> String {
    clean(text, NAME_BYTES)
}

fn line(text: String) -> String {
    clean(text, MESSAGE_BYTES)
}

pub(super) fn notes(mut notes: Vec<String>) -> Vec<String> {
    notes.drain(..notes.len().min(NOTES)).map(|note| clean(note, NOTE_BYTES)).collect()
}

pub(super) fn outcome(wit::Outcome { decision, notes }: wit::Outcome) -> PolicyOutcome {
    let notes = self::notes(notes);
    let allow = PolicyOutcome { verdict: Verdict::Allow, notes, ..PolicyOutcome::default() };
    match decision {
        wit::Decision::Allow => allow,
        wit::Decision::Deny(wit::Denial { code, reason }) => {
            let pause_ms = pause_in(&code);
            let retry_after_ms = pause_ms.map(|ms| ms.min(RETRY_MS_MAX.into()) as u32);
            let code = Some(if pause_ms.is_some() { NOT_YET_CODE.into() } else { name(code) });
            let reason = Some(line(reason));
            PolicyOutcome {
                verdict: Verdict::Deny,
                code,
                reason,
                retry_after_ms,
                pause_ms,
                ..allow
            }
        }
        wit::Decision::Adjust(wit::Changes { ttl_ms, wait_ms, priority }) => {
            PolicyOutcome { verdict: Verdict::Adjust, ttl_ms, wait_ms, priority, ..allow }
        }
        wit::Decision::Shed(wit::Backoff { retry_after_ms, reason }) => {
            let (retry_after_ms, reason) =
                (Some(retry_after_ms.min(RETRY_MS_MAX)), Some(line(reason)));
            PolicyOutcome { verdict: Verdict::Shed, retry_after_ms, reason, ..allow }
        }
    }
}

/// The milliseconds in a denial code such as `leasehold:not_yet:5000`, or `None` for any other
/// code.
fn pause_in(code: &str) -> Option<u64> {
    code.strip_prefix(NOT_YET_CODE)?.strip_prefix(':')?.parse().ok()
}

pub(super) fn problems(problems: Vec<wit::Problem>) -> Vec<(String, String)> {
    let more = problems.len().saturating_sub(SETTINGS);
    let first = problems.into_iter().take(SETTINGS);
    let mut listed: Vec<(String, String)> =
        first.map(|one| (name(one.key), line(one.message))).collect();
    if let (Some((_, message)), 1..) = (listed.last_mut(), more) {
        message.push_str(&format!("; the list of problems leaves out {more} more"));
    }
    listed
}

pub(super) fn about(about: wit::About) -> Result<PolicyAbout, Problem> {
    within("described settings", about.settings.len(), SETTINGS)?;
    let settings = about.settings.into_iter().map(|setting| SettingHelp {
        key: name(setting.key),
        kind: name(setting.kind),
        required: setting.required,
        default: setting.default.map(|value| match value {
            wit::Value::Flag(flag) => SettingValue::Flag(flag),
            wit::Value::Int(int) => SettingValue::Int(int),
            wit::Value::Text(text) => SettingValue::Text(line(text)),
            wit::Value::Texts(texts) => SettingValue::Texts(texts.into_iter().map(line).collect()),
        }),
        help: line(setting.help),
    });
    let about = PolicyAbout {
        name: name(about.name),
        version: name(about.version),
        summary: line(about.summary),
        settings: settings.collect(),
    };
    within("bytes in the policy's description", json_bytes(&about), ABOUT_BYTES)?;
    Ok(about)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_list_of_problems_says_so() {
        let last_message = |count| {
            let problem = |_| wit::Problem { key: "k".into(), message: "wrong".into() };
            let mut listed = problems((0..count).map(problem).collect());
            assert_eq!(listed.len(), SETTINGS);
            listed.pop().expect("a problem").1
        };
        assert_eq!(last_message(SETTINGS), "wrong");
        assert_eq!(last_message(SETTINGS + 3), "wrong; the list of problems leaves out 3 more");
    }
}
