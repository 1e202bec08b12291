//! One waiter meets a release, a time-out, a denial, a hang-up and a repeat, in every order.

use crate::testing::{Alone, TIMEOUT, ready_for_policies};
use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, MaybeDone, join_all, maybe_done};
use leasehold_convert::ApiError;
use leasehold_core::Token;
use leasehold_node::Granted;
use leasehold_wire::api::Code;
use serde_json::json;
use std::collections::BTreeSet;

/// So many commits let an attempt do all that it can: attach, be called, and be approved or leave.
const COMMITS_TO_REST: usize = 3;

#[derive(Debug, Clone, Copy)]
enum Step {
    Release,
    TimeOut,
    Deny,
    HangUp,
    Repeat,
}

/// How far the attempts get between two steps.
#[derive(Debug, Clone, Copy)]
enum Pace {
    /// They notice all steps at once, at the end.
    Asleep,
    /// What they propose races with the next step.
    Racing,
    AtRest,
}

type Attempt<'a> = MaybeDone<LocalBoxFuture<'a, Result<Granted, ApiError>>>;

fn orders(steps: &[Step]) -> Vec<Vec<Step>> {
    let Some((first, others)) = steps.split_first() else { return vec![Vec::new()] };
    let insert_anywhere = |order: Vec<Step>| {
        (0..steps.len()).map(move |at| [&order[..at], &[*first], &order[at..]].concat())
    };
    orders(others).into_iter().flat_map(insert_anywhere).collect()
}

impl Alone {
    async fn run(&self, attempts: &mut [Attempt<'_>], pace: Pace) {
        let mut poll = || attempts.iter_mut().for_each(|attempt| _ = attempt.now_or_never());
        match pace {
            Pace::Asleep => {}
            Pace::Racing => poll(),
            Pace::AtRest => {
                for _ in 0..COMMITS_TO_REST {
                    poll();
                    self.commit_something().await;
                }
            }
        }
    }

    /// Returns the codes of the answers.
    async fn trial(&self, resource: &str, order: &[Step], pace: Pace) -> Vec<&'static str> {
        let node = &self.node;
        let held = self.attempt(&self.request(resource, "holder")).await.expect("it is free");
        let request = self.request(resource, "waiter");
        let last_token = || node.room_for(&request).last_token;
        let mut attempts = vec![maybe_done(self.attempt(&request))];
        while node.ticket_of(&request).is_none() {
            self.run(&mut attempts, Pace::Racing).await;
            self.commit_something().await;
        }

        let mut last_before_denial = Token(0);
        for step in order {
            match step {
                Step::Release => self.release(&held).await,
                Step::TimeOut => {
                    self.enforce("ttl-limits", resource, json!({"max_wait_ms": 0})).await
                }
                Step::Deny => {
                    self.enforce("allow-list", resource, json!({"clients": ["holder"]})).await;
                    last_before_denial = last_token();
                }
                Step::HangUp => drop(attempts.remove(0)),
                Step::Repeat => {
                    attempts.push(maybe_done(self.attempt(&self.request(resource, "waiter"))))
                }
            }
            self.run(&mut attempts, pace).await;
        }
        join_all(&mut attempts).await;
        while node.ticket_of(&request).is_some_and(|ticket| ticket.attached) {
            self.commit_something().await;
        }

        let story = format!("{resource}: {order:?}, {pace:?}");
        assert_eq!(last_token(), last_before_denial, "a grant follows the denial: {story}");
        let grants = last_token().0 - held.grant.token.0;
        assert!(grants <= 1, "it was granted twice: {story}");
        assert!(grants == 1 || node.room_for(&request).is_free, "it stays reserved: {story}");
        let code = |attempt| match attempt {
            MaybeDone::Done(Ok(Granted { grant, .. })) => {
                assert!(node.live_grant(grant.token).is_some(), "it was taken back: {story}");
                "granted"
            }
            MaybeDone::Done(Err(ApiError { problem, .. })) => {
                let has_nothing = grants == 0 && node.ticket_of(&request).is_none();
                assert!(
                    has_nothing || problem.code != Code::PolicyDenied,
                    "403 is not final: {story}"
                );
                problem.code.as_str()
            }
            _ => unreachable!("it was awaited"),
        };
        attempts.into_iter().map(code).collect()
    }
}

#[tokio::test]
async fn in_no_order_is_a_denied_waiter_granted_or_a_grant_taken_back() {
    let alone = ready_for_policies().await;
    alone.commit_something().await;
    alone.enforce("client-quota", "called/**", json!({"max_held": 10_000})).await;
    let mut all = orders(&[Step::Release, Step::TimeOut, Step::Deny, Step::HangUp, Step::Repeat]);
    // In these, both attempts get an answer.
    all.extend(orders(&[Step::Release, Step::TimeOut, Step::Deny, Step::Repeat]));
    let mut paces = [Pace::Asleep, Pace::Racing, Pace::AtRest].into_iter().cycle();
    // Each order at each pace takes a minute.
    let paces_each =
        if std::env::var_os("LEASEHOLD_FULL").is_some_and(|it| it == "1") { 3 } else { 1 };
    let mut codes = BTreeSet::new();
    for (number, order) in all.iter().enumerate() {
        for domain in ["handed", "called"] {
            for pace in paces.by_ref().take(paces_each) {
                let resource = format!("{domain}/{number}/{pace:?}");
                let trial =
                    tokio::time::timeout(TIMEOUT, alone.trial(&resource, order, pace)).await;
                codes.extend(trial.unwrap_or_else(|_| panic!("{resource} hangs: {order:?}")));
            }
        }
    }
    assert!(codes.is_superset(&["granted", "policy_denied", "wait_timeout"].into()), "{codes:?}");
    alone.node.shutdown().await;
}

/// The older attempt sleeps until the rule is gone, as if a pause had ended just after the turn.
#[tokio::test]
async fn every_attempt_of_a_waiter_is_told_the_denial_that_has_ended_the_wait() {
    let alone = ready_for_policies().await;
    for (resource, is_queued_twice) in [("at-turn", true), ("on-arrival", false)] {
        let held = alone.attempt(&alone.request(resource, "holder")).await.expect("it is free");
        let request = alone.request(resource, "waiter");
        let attachment = || alone.node.ticket_of(&request).map(|ticket| ticket.attachment);
        let [mut older, mut newer] = [(); 2].map(|()| [maybe_done(alone.attempt(&request))]);
        for attempt in [&mut older, &mut newer].into_iter().take(1 + usize::from(is_queued_twice)) {
            let before = attachment();
            while attachment() == before {
                alone.run(attempt, Pace::AtRest).await;
            }
        }
        let pause = json!({"not_before": "now + duration('1h')"});
        alone.enforce("cel", resource, pause).await;
        alone.release(&held).await;
        join_all(&mut newer).await;
        alone.enforce("cel", resource, json!({"rules": ["true"]})).await;
        join_all(&mut older).await;

        let told = [older, newer].map(|[attempt]| match attempt {
            MaybeDone::Done(Err(error)) => error.problem,
            _ => panic!("{resource} was granted"),
        });
        assert!(told[0].is_not_yet() && told[0].waited_ms.is_some(), "{resource}: {told:?}");
        assert_eq!(told[0], told[1]);
    }
    alone.node.shutdown().await;
}
