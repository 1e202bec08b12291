//! Converts the errors of membership changes and leadership transfers to error responses. Most are
//! a 409 whose `detail` is the node's message for people, and whose `reason` is a fixed word for
//! programs.

use super::{outcome_unknown, soon};
use crate::ApiError;
use leasehold_node::{MembershipError, TransferError};
use leasehold_wire::api::{Code, Problem};

/// Retry delay while a change is in progress or a learner catches up.
const CHANGED_MS: u64 = 1_000;

impl From<MembershipError> for ApiError {
    fn from(error: MembershipError) -> Self {
        membership(&error).into()
    }
}

fn membership(error: &MembershipError) -> Problem<'static> {
    use MembershipError as E;
    let conflict = |reason: &'static str| conflict(reason, error);
    match error {
        E::NotLeading { .. } => soon(
            Code::NoLeader,
            "the leader changed during the request; the cluster membership was not changed",
        ),
        E::ShuttingDown => soon(Code::ShuttingDown, "the node is stopping"),
        E::OutcomeUnknown => {
            let mut problem = outcome_unknown(None);
            problem.detail = error.to_string().into();
            problem
        }
        E::NoSuchNode { .. } => {
            Problem::new(404, Code::NotFound, error.to_string()).with_field("id")
        }
        E::Removed { .. } => Problem::new(404, Code::NotFound, error.to_string())
            .with_field("id")
            .with_reason("id_retired"),
        E::InProgress { .. } => conflict("in_progress").with_retry_after_ms(CHANGED_MS),
        E::Behind { .. } => conflict("behind").with_retry_after_ms(CHANGED_MS),
        E::NotHeardOf { .. } => conflict("not_heard_of").with_retry_after_ms(CHANGED_MS),
        E::Alone => conflict("no_peer_address"),
        E::Unreachable { .. } => conflict("unreachable").with_field("peer_addr"),
        E::OtherNode { .. } => conflict("other_node").with_field("id"),
        E::Unwelcome { .. } => conflict("unwelcome"),
        E::NotEmpty { .. } => conflict("not_empty"),
        E::IdRetired { .. } => conflict("id_retired").with_field("id"),
        E::IdTaken { .. } => conflict("id_taken").with_field("id"),
        E::Bootstrapped { .. } => conflict("founded"),
        E::CannotBootstrap { .. } => conflict("no_founder"),
        E::NoMove { .. } => conflict("no_move"),
        E::OriginalAnswers { .. } => conflict("original_answers"),
        E::Advertises { .. } => conflict("advertises").with_field("peer_addr"),
        E::TooMany { .. } => conflict("too_many"),
        E::LastVoter { .. } => conflict("last_voter").with_field("id"),
        E::QuorumAtRisk { .. } => conflict("quorum_at_risk"),
        E::Refused { .. } => conflict("refused"),
    }
}

impl From<TransferError> for ApiError {
    fn from(error: TransferError) -> Self {
        transfer(&error).into()
    }
}

fn transfer(error: &TransferError) -> Problem<'static> {
    use TransferError as E;
    let conflict = |reason: &'static str| conflict(reason, error);
    match error {
        E::NotLeader { .. } => soon(Code::NoLeader, "the leader changed; nothing was done"),
        E::Stopping => soon(Code::ShuttingDown, "the node is stopping"),
        E::Unknown { .. } => Problem::new(404, Code::NotFound, error.to_string()).with_field("to"),
        E::Learner { .. } => conflict("learner").with_field("to"),
        E::Silent { .. } => conflict("unreachable").with_field("to"),
        E::Behind { .. } => conflict("behind").with_field("to").with_retry_after_ms(CHANGED_MS),
        E::LacksPolicy { .. } => conflict("policy").with_field("to"),
        E::NoCandidate => conflict("nobody"),
        E::UnderWay => conflict("in_progress").with_retry_after_ms(CHANGED_MS),
        E::NotDone { .. } => conflict("not_done").with_retry_after_ms(CHANGED_MS),
        E::Another { .. } => conflict("another_leads").with_field("to"),
    }
}

fn conflict(reason: &'static str, error: &dyn ToString) -> Problem<'static> {
    let problem = Problem::new(409, Code::Conflict, error.to_string());
    problem.with_reason(reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use MembershipError as E;

    fn text(text: &str) -> String {
        text.to_owned()
    }

    #[test]
    fn a_change_that_does_not_fit_says_why_in_a_word_and_in_a_sentence() {
        let (id, address, cause) = (4, || text("a:1"), || text("refused"));
        for (error, reason, field) in [
            (E::Alone, "no_peer_address", None),
            (E::InProgress { change: text("adding node 4") }, "in_progress", None),
            (
                E::Unreachable { address: address(), cause: cause() },
                "unreachable",
                Some("peer_addr"),
            ),
            (E::OtherNode { address: address(), id, found: 5 }, "other_node", Some("id")),
            (E::Unwelcome { address: address(), id, cause: cause() }, "unwelcome", None),
            (E::NotEmpty { address: address(), id }, "not_empty", None),
            (E::IdRetired { id }, "id_retired", Some("id")),
            (E::IdTaken { id, address: address() }, "id_taken", Some("id")),
            (E::Bootstrapped { address: address() }, "founded", None),
            (E::CannotBootstrap { why: cause() }, "no_founder", None),
            (E::NoMove { why: cause() }, "no_move", None),
            (E::OriginalAnswers { address: address(), sign: cause() }, "original_answers", None),
            (
                E::Advertises { id, advertised: address(), cause: cause() },
                "advertises",
                Some("peer_addr"),
            ),
            (E::TooMany { max: 31 }, "too_many", None),
            (E::Behind { id, entries: 900 }, "behind", None),
            (E::NotHeardOf { id }, "not_heard_of", None),
            (E::LastVoter { id }, "last_voter", Some("id")),
            (E::QuorumAtRisk { voters: 2, needed: 2, silent: vec![3] }, "quorum_at_risk", None),
            (E::Refused { cause: cause() }, "refused", None),
        ] {
            let problem = membership(&error);
            assert_eq!((problem.status, problem.code), (409, Code::Conflict), "{error:?}");
            assert_eq!(problem.reason.as_deref(), Some(reason));
            assert_eq!(problem.field.as_deref(), field, "{error:?}");
            assert_eq!(problem.detail, error.to_string());
            let passes = matches!(reason, "in_progress" | "behind" | "not_heard_of");
            assert_eq!(problem.retry_after_ms.is_some(), passes, "{error:?}");
        }
    }

    #[test]
    fn a_transfer_that_was_not_made_says_why_in_a_word_and_in_a_sentence() {
        use TransferError as E;
        for (error, status, code, reason) in [
            (E::NotLeader { leader: None }, 503, Code::NoLeader, None),
            (E::Stopping, 503, Code::ShuttingDown, None),
            (E::Unknown { id: 4 }, 404, Code::NotFound, None),
            (E::Learner { id: 4 }, 409, Code::Conflict, Some("learner")),
            (E::Silent { id: 4 }, 409, Code::Conflict, Some("unreachable")),
            (E::Behind { id: 4, entries: 9_000 }, 409, Code::Conflict, Some("behind")),
            (E::NoCandidate, 409, Code::Conflict, Some("nobody")),
            (E::UnderWay, 409, Code::Conflict, Some("in_progress")),
            (E::NotDone { id: 4, within_ms: 800 }, 409, Code::Conflict, Some("not_done")),
            (E::Another { id: 4, leader: 2 }, 409, Code::Conflict, Some("another_leads")),
        ] {
            let problem = transfer(&error);
            assert_eq!((problem.status, problem.code), (status, code), "{error:?}");
            assert_eq!(problem.reason.as_deref(), reason, "{error:?}");
        }
    }

    #[test]
    fn the_others_have_codes_of_their_own() {
        for (error, status, code) in [
            (E::NotLeading { leader: Some(2) }, 503, Code::NoLeader),
            (E::ShuttingDown, 503, Code::ShuttingDown),
            (E::OutcomeUnknown, 503, Code::OutcomeUnknown),
            (E::NoSuchNode { id: 4 }, 404, Code::NotFound),
        ] {
            let problem = membership(&error);
            assert_eq!((problem.status, problem.code), (status, code), "{error:?}");
        }
    }
}
