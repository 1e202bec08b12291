//! Feeds the rows of a snapshot into a hash. Nodes compare the resulting *digest* to check that the
//! same log has given them the same state.
//!
//! Members may run different releases, so every release must compute the same digest for the same
//! rows. A field that was added later is therefore hashed only if it is set.
//!
//! Each row starts with a tag for its kind, and each field of variable size with its length. So two
//! different rows never feed the same bytes to the hash.

use crate::approval::{Covers, Outdating};
use crate::command::{EndedHow, Metadata, Mode, PolicyVerdict};
use crate::fnv::Digest;
use crate::ids::{ClusterId, LeaseId};
use crate::job::{Job, Run};
use crate::limits::Limits;
use crate::name::Owner;
use crate::outcome::Grant;
use crate::row::{EndedRow, EndedWhat, Got, LeaseRow, LiveRequest, Row, Ticket};
use std::net::IpAddr;

impl Digest {
    fn text(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes())
    }

    /// Adds an optional number. A leading 1 or 0 tells `Some(0)` from `None`.
    fn maybe(&mut self, number: Option<u64>) -> &mut Self {
        match number {
            Some(number) => self.word(1).word(number),
            None => self.word(0),
        }
    }

    fn lease_id(&mut self, id: LeaseId) -> &mut Self {
        self.word(id.0 as u64).word((id.0 >> 64) as u64)
    }

    fn owner(&mut self, owner: &Owner) -> &mut Self {
        self.text(owner.principal.as_str()).text(owner.client.as_str())
    }

    fn metadata(&mut self, metadata: Option<&Metadata>) -> &mut Self {
        // The length is stored plus one, so that an empty list differs from `None`, which is 0.
        self.word(metadata.map_or(0, |pairs| pairs.len() as u64 + 1));
        for (key, value) in metadata.iter().flat_map(|pairs| pairs.iter()) {
            self.text(key).text(value);
        }
        self
    }

    fn policies(&mut self, policies: Option<&[PolicyVerdict]>) -> &mut Self {
        self.word(policies.map_or(0, |all| all.len() as u64 + 1));
        for policy in policies.into_iter().flatten() {
            self.text(&policy.name).text(&policy.version).text(&policy.verdict);
        }
        self
    }

    fn mode(&mut self, mode: Mode) -> &mut Self {
        self.word(match mode {
            Mode::Exclusive => 1,
            Mode::Shared => 2,
        })
    }

    /// Adds one row. The literal numbers are tags, which mark a kind of row or a field that was
    /// added later. Changing one would change the digest.
    pub(crate) fn row(&mut self, row: &Row) {
        match row {
            Row::Head(head) => {
                self.word(1).word(head.revision).word(head.last_token).word(head.last_ticket);
                self.word(head.last_ended).word(head.at_ms);
                self.word(u64::from(head.command_version)).word(head.pause_ms);
                if let Some(ClusterId(id)) = head.cluster {
                    self.word((id >> 64) as u64).word(id as u64);
                }
                for set_back in head.calendar.set_backs() {
                    self.word(12).word(set_back.stamp_ms).word(set_back.date_ms);
                }
            }
            Row::Limits(limits) => self.limits(limits),
            Row::Domain { domain, settings } => {
                let queue_max = settings.limits.queue_max.map(u64::from);
                self.word(3).text(domain).word(settings.version.0).maybe(queue_max);
                let share = settings.limits.share;
                if share.is_set() {
                    let flags = u64::from(share.strict) | u64::from(share.long_waits) << 1;
                    self.maybe(share.weight.map(u64::from)).word(flags);
                }
                if let Some(target_ms) = settings.limits.hold_target_ms {
                    self.word(13).word(target_ms.into());
                }
            }
            Row::Lease(lease) => self.lease(lease),
            Row::Grant(grant) => self.grant(grant),
            Row::Ticket(ticket) => self.ticket(ticket),
            Row::Live(request) => self.live(request),
            Row::Ended(ended) => self.ended(ended),
            Row::Outdating(outdating) => self.outdating(outdating),
            Row::Job(job) => self.job(job),
            Row::Catalog { version } => {
                self.word(10).word(*version);
            }
            Row::CatalogEntry { key, value } => {
                self.word(11).text(key).word(value.digest as u64).word((value.digest >> 64) as u64);
            }
        }
        // A row without an address adds nothing here. Older releases know no addresses, and must
        // compute the same digest for such a row.
        if let Some(address) = row.address() {
            let bits = match address {
                IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
                IpAddr::V6(address) => address.to_bits(),
            };
            self.word(9).word(bits as u64).word((bits >> 64) as u64);
        }
        self.permits(row);
    }

    /// Adds the semaphore fields of a row to the digest. A row without them adds nothing, so that
    /// members whose release has no semaphores compute the same digest.
    fn permits(&mut self, row: &Row) {
        /// Marks the semaphore fields in the digest's input. It differs from the tags of all rows.
        const TAG: u64 = 20;
        match row {
            Row::Head(head) if head.has_used_permits => {
                self.word(TAG);
            }
            Row::Grant(grant) if let Some(permit) = grant.permit => {
                self.word(TAG).word(permit.slot.into()).word(permit.permits.into());
            }
            Row::Ticket(ticket) if let Some(permits) = ticket.permits => {
                self.word(TAG).word(permits.into());
            }
            _ => {}
        }
    }

    /// Adds all limits to the digest. The struct is destructured without `..`, so that this fails
    /// to compile if somebody adds a limit and forgets it here.
    fn limits(&mut self, limits: &Limits) {
        let Limits {
            ttl_min_ms,
            ttl_max_ms,
            queue_max,
            client_tickets_max,
            tickets_max,
            grants_max,
            leases_max,
            lease_items_max,
            metadata_bytes_max,
            client_ended_max,
            ended_max,
            piece_max,
            walk_max,
            overtaken_max,
            claim_window_ms,
            remember_ms,
            history_max,
            history_ms,
        } = limits;
        self.word(2).word(*ttl_min_ms).word(*ttl_max_ms).word(u64::from(*queue_max));
        self.word(u64::from(*client_tickets_max)).word(*tickets_max).word(*grants_max);
        self.word(*leases_max).word(u64::from(*lease_items_max)).word(*metadata_bytes_max);
        self.word(u64::from(*client_ended_max)).word(*ended_max).word(u64::from(*piece_max));
        self.word(u64::from(*walk_max)).word(u64::from(*overtaken_max)).word(*claim_window_ms);
        self.word(*remember_ms).word(*history_max).word(*history_ms);
    }

    fn lease(&mut self, lease: &LeaseRow) {
        self.word(4).lease_id(lease.id).owner(&lease.owner).word(lease.ttl_ms);
        self.word(lease.longest_ttl_ms);
        self.word(u64::from(lease.single))
            .word(lease.opened_at_ms)
            .metadata(lease.metadata.as_ref());
        self.maybe(lease.ending.map(how_number)).word(lease.lost.len() as u64);
        for lost in &lease.lost {
            self.text(lost.resource.as_str())
                .word(lost.token.0)
                .word(how_number(lost.how))
                .word(lost.ended_at_ms);
        }
    }

    fn grant(&mut self, grant: &Grant) {
        self.word(5).word(grant.token.0).text(grant.resource.as_str()).owner(&grant.owner);
        self.lease_id(grant.lease).word(u64::from(grant.single)).mode(grant.mode);
        self.maybe(grant.ticket.map(|id| id.0))
            .word(u64::from(grant.attachment))
            .text(grant.request_id.as_ref().map_or("", |id| id.as_str()));
        self.word(grant.asked_at_ms)
            .word(grant.granted_at_ms)
            .maybe(grant.claim_ms)
            .maybe(grant.ttl_cap_ms);
        self.policies(grant.policies.as_deref())
            .metadata(grant.metadata.as_ref())
            .word(u64::from(grant.draining));
    }

    fn ticket(&mut self, ticket: &Ticket) {
        self.word(6).word(ticket.id.0).text(ticket.resource.as_str()).owner(&ticket.owner);
        self.lease_id(ticket.lease).mode(ticket.mode).word(u64::from(ticket.priority));
        self.word(u64::from(ticket.overtaken))
            .word(u64::from(ticket.attached))
            .word(u64::from(ticket.attachment));
        self.text(ticket.request_id.as_ref().map_or("", |id| id.as_str())).word(ticket.asked_at_ms);
        self.maybe(ticket.claim_ms).word(u64::from(ticket.keep_place));
        self.word(ticket.behalf.as_ref().map_or(0, |leases| leases.len() as u64));
        for lease in ticket.behalf.iter().flat_map(|leases| leases.iter()) {
            self.lease_id(*lease);
        }
        self.metadata(ticket.metadata.as_ref())
            .maybe(ticket.ttl_cap_ms)
            .policies(ticket.policies.as_deref());
        // Add the call and the approval only if one is set. Older releases know neither, and must
        // compute the same digest for a ticket without them.
        if ticket.called || !ticket.approval.is_default() {
            self.word(14).word(u64::from(ticket.called)).word(ticket.approval.catalog_version);
            match ticket.approval.covers {
                Covers::AnyGrant => self.word(1),
                Covers::GrantNow => self.word(2),
                Covers::GrantAfter(token) => self.word(3).word(token.0),
                Covers::PlaceOnly => self.word(4),
            };
        }
    }

    fn outdating(&mut self, Outdating { rebindings, grants }: &Outdating) {
        self.word(13).word(rebindings.len() as u64);
        for change in rebindings {
            self.text(&change.prefix).word(change.catalog_version).word(change.last_token.0);
        }
        for (token, lock) in grants {
            self.word(token.0).word(*lock);
        }
    }

    fn job(&mut self, job: &Job) {
        self.word(21).text(job.resource.as_str()).text(job.principal.as_str());
        self.maybe(job.last_success_at_ms).maybe(job.last_failure_at_ms);
        self.maybe(job.alert.map(|it| it.after_ms)).maybe(job.alert.map(|it| it.overdue_at_ms));
        self.word(job.quiet_from_ms).word(job.is_quiet.into()).word(job.runs.len() as u64);
        job.runs.iter().for_each(|run| self.run(run));
    }

    fn run(&mut self, run: &Run) {
        self.word(run.token.0).text(run.client.as_str()).maybe(run.due_at_ms);
        self.text(run.period.as_ref().map_or("", |period| period.as_str())).word(run.at_least_ms);
        self.maybe(run.alert_after_ms).word(run.ttl_max_ms).word(run.granted_at_ms);
        self.maybe(run.end.map(|end| end.at_ms)).maybe(run.end.map(|end| how_number(end.how)));
        let outcome = run.end.and_then(|end| end.outcome);
        self.maybe(outcome.map(|it| it.has_succeeded.into()));
        self.maybe(outcome.and_then(|it| it.exit_code).map(u64::from));
    }

    fn live(&mut self, request: &LiveRequest) {
        self.word(7).owner(&request.owner).text(request.id.as_str()).word(request.fingerprint);
        match request.got {
            Got::Ticket(id) => self.word(1).word(id.0),
            Got::Grant(token) => self.word(2).word(token.0),
        };
    }

    fn ended(&mut self, ended: &EndedRow) {
        self.word(8).word(ended.seq).word(how_number(ended.how)).word(ended.ended_at_ms);
        match &ended.what {
            EndedWhat::Request { owner, id, fingerprint, token } => {
                self.word(1)
                    .owner(owner)
                    .text(id.as_str())
                    .word(*fingerprint)
                    .word(token.map_or(0, |token| token.0));
            }
            EndedWhat::Lease { id } => {
                self.word(2).lease_id(*id);
            }
        }
    }
}

/// The number that stands for `how` in the digest. Never change these numbers, or members of
/// different releases would compute different digests of the same state.
fn how_number(how: EndedHow) -> u64 {
    match how {
        EndedHow::Released => 1,
        EndedHow::Expired => 2,
        EndedHow::Forced => 3,
        EndedHow::Revoked => 4,
        EndedHow::PassedOn => 5,
        EndedHow::Restored => 6,
        EndedHow::Cancelled => 7,
    }
}
