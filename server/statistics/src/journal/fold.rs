//! *Folds* a list of journal entries into a short one, so that a flood of events neither fills the
//! journal nor pushes out a rare event.
//!
//! Some entries are kept with their lock and client names, as examples. Every other entry is added
//! to the count of a kept one, or of a *counting entry* without names, so the total count stays the
//! same. A counting entry names a binding or a job only if all its events belong to that binding or
//! job.
//!
//! The examples are chosen round robin: among causes, within a cause among domains, then among
//! jobs, spells, clients and locks. So the one refusal of a nightly job is kept before the second
//! refusal of any flood, even if the flood has new names in each request.
//!
//! - A *cause* is what happened: an entry's kind, reason, binding and operation.
//! - A *job* is the requests whose lock and client names differ only in numbers and ids.
//! - A *spell* is a series of like events without a long pause or an outage. Each spell has its own
//!   examples and counts, because a reader could not tell two incidents apart again once they were merged.

use super::counts::{Floods, Others};
use super::entry::Entry;
use crate::keys::{job, key};
use leasehold_util::name_form::hash_form;
use leasehold_wire::api::JournalKind;
use std::cmp::Reverse;
use std::collections::HashMap;

/// The limits on the result of a [`fold`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Room {
    /// The most entries that keep their names.
    pub(crate) entries: usize,
    /// No further entry keeps its names once the kept entries take this many bytes when encoded.
    pub(crate) bytes: usize,
    /// The most examples of one cause, job and spell. Concerns and stale holders are exempt: a
    /// whole fleet can become stale at once, and an operator needs to see each of its grants.
    pub(crate) per_job: usize,
    /// The most examples of one cause and spell that have exactly the same names.
    pub(crate) repeats: usize,
    /// The most entries that each count one job's events beyond `per_job`.
    pub(crate) floods: usize,
    /// Whether a job also gets such a counting entry if its events were left out because `entries`
    /// or `bytes` was used up.
    pub(crate) counts_by_job: bool,
}

impl Room {
    /// The limits for a stored row of a minute or a quarter of an hour. They are wide enough to
    /// list each attempt of an ordinary job.
    pub(crate) const DETAILED: Self = Self {
        entries: 256,
        bytes: 24 << 10,
        per_job: 32,
        repeats: 8,
        floods: 6,
        counts_by_job: false,
    };
    /// The limits for a stored row of two hours. They are tighter, because a query for a week reads
    /// 85 such rows.
    pub(crate) const BRIEF: Self = Self { per_job: 4, repeats: 1, ..Self::DETAILED };

    /// The limits for a response with up to `entries` named entries, however alike those are.
    pub(crate) fn for_each(entries: usize) -> Self {
        Self {
            entries,
            bytes: usize::MAX,
            per_job: entries,
            repeats: entries,
            floods: entries,
            counts_by_job: true,
        }
    }
}

/// The hashes of the groups that an entry is in, from the narrowest to the widest. Each includes
/// the entry's cause.
#[derive(Clone, Copy)]
struct Groups {
    /// The repeats of one event (the same cause and names) within one spell.
    subject: u64,
    resource: u64,
    client: u64,
    /// The events of one job within one spell.
    spell: u64,
    job: u64,
    domain: u64,
    cause: u64,
}

impl Groups {
    /// The groups of each of the `entries`, in the same order.
    fn of_each(entries: &[Entry]) -> Vec<Self> {
        let mut groups = Vec::from_iter(entries.iter().map(Self::of_all_times));
        let mut oldest_first = Vec::from_iter(entries.iter().zip(&mut groups));
        oldest_first.sort_by_key(|(entry, _)| entry.at_ms);
        let [mut of_subjects, mut of_jobs] = [Spells::default(), Spells::default()];
        for (entry, groups) in oldest_first {
            groups.subject = of_subjects.key(groups.subject, entry);
            groups.spell = of_jobs.key(groups.job, entry);
        }
        groups
    }

    /// The groups of an entry before they are split into spells.
    fn of_all_times(entry: &Entry) -> Self {
        let cause = key(entry.event.cause());
        let job = key((cause, entry.resource().map(|resource| job(resource, entry.client()))));
        Self {
            subject: subject(entry),
            resource: key((cause, entry.resource())),
            client: key((cause, entry.client())),
            spell: job,
            job,
            domain: key((cause, entry.domain().map(hash_form))),
            cause,
        }
    }
}

/// Splits groups into spells. For each group, it holds the key and the end time of the latest
/// spell.
#[derive(Default)]
struct Spells(HashMap<u64, (u64, u64)>);

impl Spells {
    /// The key of an entry's spell within its group. The entries must come oldest first.
    fn key(&mut self, group: u64, entry: &Entry) -> u64 {
        let group = key((group, entry.last_outage_at_ms));
        let (spell, until_ms) = self.0.entry(group).or_insert((group, entry.until_ms));
        if entry.at_ms.saturating_sub(*until_ms) > entry.pause_max_ms() {
            *spell = key((group, entry.at_ms));
        }
        *until_ms = entry.until_ms.max(*until_ms);
        *spell
    }
}

/// A hash that is equal for the repeats of one event, which have the same cause and names. The uses
/// of two different ended grants are no repeats, even if their names are the same.
fn subject(entry: &Entry) -> u64 {
    let grant = entry.token.filter(|_token| entry.is(JournalKind::StaleHolder));
    key((&entry.event, &entry.names, grant))
}

/// Returns the entries that keep their names, followed by the entries that count all the rest.
pub(crate) fn fold(entries: Vec<Entry>, room: Room) -> Vec<Entry> {
    let (counts, named): (Vec<_>, Vec<_>) = entries.into_iter().partition(Entry::is_counting);
    // The entries that will only be counted. The flag is set for those that belong to a flood:
    // their job has more than `per_job` events, or an earlier fold has made them counts.
    let mut unlisted = Vec::from_iter(counts.into_iter().map(|count| (count, true)));

    let mut kept: Vec<Entry> = Vec::new();
    let mut bytes = 0;
    let mut of_spell: HashMap<u64, usize> = HashMap::new();
    let mut of_subject: HashMap<u64, Vec<usize>> = HashMap::new();
    for (groups, entry) in in_turns(join_lasting(named)) {
        let of_spell = of_spell.entry(groups.spell).or_default();
        let repeats = of_subject.entry(groups.subject).or_default();
        let is_crowded = *of_spell >= room.per_job && !is_lasting(&entry);
        let is_full = kept.len() >= room.entries || bytes >= room.bytes;
        if !is_crowded && !is_full && repeats.len() < room.repeats {
            bytes += postcard::serialized_size(&entry).unwrap_or_default();
            *of_spell += 1;
            repeats.push(kept.len());
            kept.push(entry);
        } else if let Some(last) = repeats.last() {
            kept[*last].absorb(&entry);
        } else {
            unlisted.push((entry, is_crowded));
        }
    }

    let mut floods = Floods::new(room.floods);
    let mut rest = Others::default();
    // Floods get the entries that count by job first, or a job that fails once every few minutes
    // could take them all. Apart from that, the newest spells go first.
    unlisted.sort_by_key(|(entry, _)| Reverse(entry.until_ms));
    unlisted.retain(|(entry, is_in_flood)| !(*is_in_flood && floods.count(entry)));
    for (entry, _) in &unlisted {
        if !(room.counts_by_job && !entry.is(JournalKind::Concern) && floods.count(entry)) {
            rest.count(entry);
        }
    }
    kept.extend(floods.entries);
    kept.extend(rest.entries);
    kept
}

/// Whether the entry reports a state that is seen again and again, and not a single event.
fn is_lasting(entry: &Entry) -> bool {
    matches!(entry.event.kind(), JournalKind::Concern | JournalKind::StaleHolder)
}

/// Chooses `limit` entries round robin, as [`fold`] does, and drops the rest. Returns the chosen
/// entries newest first.
pub(crate) fn choose(entries: Vec<Entry>, limit: usize) -> Vec<Entry> {
    let mut chosen: Vec<_> = in_turns(entries).into_iter().take(limit).map(|it| it.1).collect();
    chosen.sort_by_key(|entry| Reverse((entry.until_ms, entry.token)));
    chosen
}

/// Sorts the entries round robin: the first of each group comes before the second of any. Within a
/// group, the longest wait comes first, and then the newest event.
fn in_turns(entries: Vec<Entry>) -> Vec<(Groups, Entry)> {
    let groups = Groups::of_each(&entries);
    let mut order: Vec<usize> = (0..entries.len()).collect();
    order.sort_by_key(|index| {
        let entry = &entries[*index];
        let waited_ms = entry.took_ms.filter(|_ms| !entry.is(JournalKind::StaleHolder));
        Reverse((waited_ms, entry.until_ms, *index))
    });
    // Each pass numbers the entries within their groups and sorts by that number. The sort is
    // stable, so the last pass, by cause, has the most weight.
    let levels: [fn(&Groups) -> u64; 6] = [
        |it| it.resource,
        |it| it.client,
        |it| it.spell,
        |it| it.job,
        |it| it.domain,
        |it| it.cause,
    ];
    let mut turns = vec![0_usize; entries.len()];
    let mut taken: HashMap<u64, usize> = HashMap::new();
    for level in levels {
        taken.clear();
        for index in &order {
            let taken = taken.entry(level(&groups[*index])).or_default();
            turns[*index] = *taken;
            *taken += 1;
        }
        order.sort_by_key(|index| turns[*index]);
    }
    let mut entries: Vec<_> = entries.into_iter().map(Some).collect();
    order.into_iter().filter_map(|index| Some((groups[index], entries[index].take()?))).collect()
}

/// Merges the repeated sightings of a concern into one entry for each spell, with the latest
/// text. Also merges the like uses of one ended grant within a spell.
fn join_lasting(entries: Vec<Entry>) -> Vec<Entry> {
    let (lasting, mut joined): (Vec<_>, Vec<_>) = entries.into_iter().partition(is_lasting);
    let mut lasting: Vec<_> = lasting.into_iter().map(|entry| (subject(&entry), entry)).collect();
    lasting.sort_by_key(|(subject, entry)| (*subject, entry.at_ms));
    lasting.dedup_by(|(subject, later), (earlier_subject, earlier)| {
        if subject != earlier_subject || !earlier.is_near(later) {
            return false;
        }
        if later.is(JournalKind::Concern) {
            earlier.until_ms = earlier.until_ms.max(later.until_ms);
            earlier.detail = std::mem::take(&mut later.detail);
        } else {
            earlier.absorb(later);
        }
        true
    });
    joined.extend(lasting.into_iter().map(|(_, entry)| entry));
    joined
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::figures::DOMAINS_MAX;
    use crate::journal::entry::{Event, Rule};
    use crate::journal::testing::{concern, denial};

    fn denial_by(binding: &str, resource: &str, client: &str, at_ms: u64) -> Entry {
        let rule = Rule { binding: Some(binding.to_owned()), ..Rule::default() };
        let mut entry = denial(resource, client, at_ms);
        if let Event::Refusal { rule: own, .. } = &mut entry.event {
            *own = Some(Box::new(rule));
        }
        entry
    }

    #[test]
    fn no_entry_counts_the_events_of_another_rule_or_job() {
        let jobs =
            [("approval", "refund-bot", 220), ("ticket", "payout-job", 12), ("ticket", "cron", 70)];
        let mut entries = Vec::new();
        for (binding, client, count) in jobs {
            let deny = |at_ms| denial_by(binding, &format!("pay/{at_ms}"), client, at_ms);
            entries.extend((1..=count).map(deny));
        }
        let stored = fold(fold(entries, Room::DETAILED), Room::BRIEF);
        let listed = fold(stored, Room { per_job: 2, ..Room::for_each(50) });
        let listed: Vec<_> = listed.into_iter().map(Entry::into_api).collect();
        for (binding, client, count) in jobs {
            let own = listed.iter().filter(|it| {
                let name = it.client_id.as_ref().or(it.client_pattern.as_ref());
                it.binding.as_deref() == Some(binding) && name.is_some_and(|name| name == client)
            });
            assert_eq!(own.map(|it| it.count).sum::<u64>(), count, "{client}: {listed:#?}");
        }
        let mut counts = listed.iter().filter(|it| it.others);
        assert!(counts.all(|it| it.resource_pattern.as_deref() == Some("pay/*")));
    }

    #[test]
    fn repeats_that_two_rules_of_a_binding_have_denied_quote_neither() {
        let words = |details: [&str; 2]| {
            let deny = |detail: &str| Entry { detail: detail.into(), ..denial("pay/1", "job", 1) };
            fold(details.map(deny).into(), Room::BRIEF).remove(0).detail
        };
        assert_eq!(words(["Name a ticket", "Needs an approver"]), "");
        assert!(words(["500 is too much", "700 is too much"]).starts_with("* is too much"));
    }

    #[test]
    fn a_flood_is_counted_and_does_not_hide_a_rare_job() {
        // A star stands for a new number each time.
        for (resource, client) in [
            ("pay/nightly", "loud"),
            ("pay/*", "nightly"),
            ("pay/cron", "exec-*"),
            ("pay/*", "exec-*"),
            ("team-*/a", "exec-*"),
        ] {
            let mut entries = vec![denial("pay/nightly", "nightly", 1)];
            for number in 2..=5_000_u64 {
                let name = |form: &str| form.replace('*', &number.to_string());
                entries.push(denial(&name(resource), &name(client), number));
                if number % 500 == 0 {
                    entries = fold(entries, Room::DETAILED);
                }
            }
            let listed = fold(fold(entries, Room::BRIEF), Room::for_each(2));
            assert!(listed.contains(&denial("pay/nightly", "nightly", 1)), "{resource}, {client}");
            assert_eq!(listed.iter().map(|entry| entry.count).sum::<u64>(), 5_000);
            assert!(listed.len() <= 5 + DOMAINS_MAX, "{}", listed.len());
        }
    }

    #[test]
    fn the_attempts_of_an_ordinary_job_keep_their_own_entries() {
        let attempts = |count| (1..=count).map(|at_ms| denial("pay/1", "job", at_ms)).collect();
        let counts = |count| -> Vec<u64> {
            fold(attempts(count), Room::DETAILED).iter().map(|entry| entry.count).collect()
        };
        assert_eq!(counts(3), [1, 1, 1]);
        assert_eq!(counts(20), [1, 1, 1, 1, 1, 1, 1, 13]);
    }

    #[test]
    fn a_domain_has_its_own_count_after_many_ids() {
        let mut others = Others::default();
        (0..100).for_each(|id| others.count(&denial(&format!("{id}/lock"), "job", 1)));
        others.count(&denial("pay/1", "job", 1));
        assert_eq!(others.entries.last().and_then(Entry::domain), Some("pay"));
    }

    #[test]
    fn the_longest_wait_stays() {
        let waits = (1..=1_000).map(|number| Entry {
            event: Event::Wait,
            took_ms: Some(if number == 7 { 95_000 } else { 2_000 }),
            ..denial("pay/1", &format!("worker-{number}"), number)
        });
        let listed = fold(waits.collect(), Room::for_each(1));
        assert_eq!(listed[0].client().map(|it| it.as_str()), Some("worker-7"));
    }

    #[test]
    fn a_concern_about_one_lock_does_not_take_over_the_start_of_another() {
        let seen =
            |(lock, at_ms)| Entry { event: concern("x", None), ..denial(lock, "job", at_ms) };
        let spells = fold([("pay/a", 1_000), ("pay/b", 2_000)].map(seen).into(), Room::BRIEF);
        assert_eq!(Vec::from_iter(spells.iter().map(|spell| spell.at_ms)), [2_000, 1_000]);
    }

    #[test]
    fn a_concern_has_one_entry_for_each_spell() {
        let seen = |at_ms| Entry { event: concern("x", None), ..denial("pay/1", "job", at_ms) };
        let seconds = [1, 2, 2, 3, 60, 61].map(|second| seen(second * 1_000));
        let spells: Vec<_> =
            fold(seconds.into(), Room::BRIEF).iter().map(|it| (it.at_ms, it.until_ms)).collect();
        assert_eq!(spells, [(60_000, 61_000), (1_000, 3_000)]);

        let minutes = (1..=10).map(|minute| seen(minute * 60_000));
        assert_eq!(fold(minutes.collect(), Room::BRIEF).len(), 10);
    }
}
