//! Recent refusals. A flood pushes out its own examples: of its client, reason and policy.

use super::figures::Reason;
use leasehold_core::{ClientId, ResourceName, Token};
use leasehold_wire::api::Code;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::VecDeque;

/// With the longest names, this many still fit into a report.
pub(crate) const TOTAL_MAX: usize = 192;
const GROUP_MAX: usize = 64;
/// Of one client in one group.
const CLIENT_MAX: usize = 8;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Example {
    /// On the clock of the recorder.
    pub(crate) at_ms: u64,
    pub(crate) reason: Reason,
    pub(crate) code: Code,
    pub(crate) detail: String,
    pub(crate) resource: Option<ResourceName>,
    pub(crate) client: Option<ClientId>,
    pub(crate) policy: Option<String>,
    pub(crate) version: Option<String>,
    /// The grant that it came too late for. It is no part of a report.
    #[serde(skip)]
    pub(crate) ended_grant: Option<Token>,
}

/// A group for each reason and policy, newest example first. No group is empty.
#[derive(Default)]
pub(crate) struct Recent(Vec<VecDeque<Example>>);

impl Recent {
    pub(crate) fn push(&mut self, new: Example) {
        let alike = |old: &Example| old.reason == new.reason && old.policy == new.policy;
        if let Some(group) = self.0.iter_mut().find(|group| alike(&group[0])) {
            let mut own = (0..group.len()).filter(|index| group[*index].client == new.client);
            let surplus = own.nth(CLIENT_MAX - 1).unwrap_or(GROUP_MAX - 1);
            group.remove(surplus);
            group.push_front(new);
        } else {
            self.0.push([new].into());
        }
        if self.0.iter().map(VecDeque::len).sum::<usize>() > TOTAL_MAX {
            let groups = self.0.iter_mut();
            let largest = groups.max_by_key(|group| (group.len(), Reverse(group[0].at_ms)));
            largest.and_then(VecDeque::pop_back);
            self.0.retain(|group| !group.is_empty());
        }
    }

    /// The ended grants of the examples since `from_ms` that have no client.
    pub(crate) fn without_client(&self, from_ms: u64) -> Vec<Token> {
        let recent = self.0.iter().flatten().filter(|it| it.at_ms >= from_ms);
        recent.filter(|it| it.client.is_none()).filter_map(|it| it.ended_grant).collect()
    }

    pub(crate) fn name_client(&mut self, token: Token, client: &ClientId) {
        for example in self.0.iter_mut().flatten() {
            if example.ended_grant == Some(token) {
                example.client = Some(client.clone());
            }
        }
    }

    pub(crate) fn select(&self, from_ms: u64, domain: Option<&str>) -> Vec<Example> {
        let in_domain = |example: &&Example| {
            domain.is_none() || example.resource.as_ref().map(ResourceName::domain) == domain
        };
        let in_window = self.0.iter().flatten().filter(|example| example.at_ms >= from_ms);
        in_window.filter(in_domain).cloned().collect()
    }
}
