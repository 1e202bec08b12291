//! Counts the events for which the journal has no room to keep an entry with names. The module
//! `fold` decides which events those are.
//!
//! [`Floods`] counts them by *job*: the requests whose lock and client names differ only in numbers
//! and ids. [`Others`] counts the rest by kind, reason and domain.
//!
//! A counting entry covers one *spell*: a series of like events without an outage or a long pause,
//! or *calm*, between them. Otherwise a reader would see two separate incidents as one. The pauses can be
//! found only if the events are passed in the order of their times. When there are too many spells,
//! the remaining events go into an entry that is marked as *scattered*, which may span calms.

use super::entry::{Entry, Event, Group};
use crate::figures::DOMAINS_MAX;
use crate::keys::key;
use leasehold_util::name_form::hash_form;
use std::collections::{HashMap, HashSet};

/// Extra room in [`Others`] for domains with a new *form*, which is a name without its numbers and
/// ids. Without it, a flood of domains such as `job-1` and `job-2` would leave `payments` no count
/// of its own.
const DISTINCT_SPARE: usize = 8;
/// The most entries that [`Others`] adds for spells that follow a calm.
pub(super) const SPELLS_MAX: usize = 32;

/// Counts the events of the jobs that have too many to keep each with its names. There is one entry
/// for each cause (see `Event::cause`), job and spell.
pub(super) struct Floods {
    pub(super) entries: Vec<Entry>,
    /// The indexes in `entries`, by a hash of the cause and the job.
    places: HashMap<u64, Vec<usize>>,
    entries_max: usize,
}

impl Floods {
    pub(super) fn new(entries_max: usize) -> Self {
        Self { entries: Vec::new(), places: HashMap::new(), entries_max }
    }

    /// Counts `entry` in the entry of its job. Returns false, and counts nothing, if the event's
    /// job is unknown or there is no room for another entry.
    pub(super) fn count(&mut self, entry: &Entry) -> bool {
        let Some((lock, client)) = entry.patterns() else { return false };
        let key = key((entry.event.cause(), entry.domain(), hash_form(lock), hash_form(client)));
        let mut places = self.places.get(&key).into_iter().flatten();
        if let Some(place) = places.rfind(|place| self.entries[**place].is_near(entry)) {
            self.entries[*place].absorb(entry);
            return true;
        }
        if self.entries.len() >= self.entries_max {
            return false;
        }
        // All refusals of one cause have the same rule and operation.
        let is_refusal = matches!(entry.event, Event::Refusal { .. });
        let event = if is_refusal { entry.event.clone() } else { entry.event.in_general() };
        let domain = entry.domain().map(str::to_owned);
        let patterns = Some((lock.to_owned(), client.to_owned()));
        let flood = entry.to_counting(event, Group { domain, patterns, ..Group::default() });
        self.places.entry(key).or_default().push(self.entries.len());
        self.entries.push(flood);
        true
    }
}

/// Counts events without their names: one entry for each kind, reason, domain and spell.
#[derive(Default)]
pub(crate) struct Others {
    pub(crate) entries: Vec<Entry>,
    /// By a hash of the kind, reason and domain, two indexes in `entries`: that of the spell that
    /// is being counted, and that of the scattered entry.
    places: HashMap<u64, [Option<usize>; 2]>,
    /// The same hashes as in `places`, but computed without the numbers and ids in the domains.
    forms: HashSet<u64>,
    /// How many entries were added for spells that follow a calm.
    later_spells: usize,
    /// Whether all events belong together, whatever the pauses between them.
    is_one_spell: bool,
}

impl Others {
    pub(super) fn of_one_spell() -> Self {
        Self { is_one_spell: true, ..Self::default() }
    }

    /// Counts `entry`. If there is no room for its domain, it is counted without a domain.
    pub(crate) fn count(&mut self, entry: &Entry) {
        let key_in = |domain: Option<&str>| key((entry.event.kind(), entry.event.reason(), domain));
        let form_in = |domain: Option<&str>| {
            key((entry.event.kind(), entry.event.reason(), domain.map(hash_form)))
        };
        let spare =
            || if self.forms.contains(&form_in(entry.domain())) { 0 } else { DISTINCT_SPARE };
        let has_room = self.places.contains_key(&key_in(entry.domain()))
            || self.places.len() < DOMAINS_MAX + spare();
        let domain = if has_room { entry.domain() } else { None };
        self.forms.insert(form_in(domain));

        let [spell, scattered] = self.places.entry(key_in(domain)).or_default();
        let follows_calm = spell.is_some_and(|place| !self.entries[place].is_near(entry));
        let is_scattered = !self.is_one_spell
            && (entry.group().is_some_and(|it| it.is_scattered)
                || (follows_calm && self.later_spells >= SPELLS_MAX));
        if follows_calm && !is_scattered && !self.is_one_spell {
            self.later_spells += 1;
            *spell = None;
        }
        match if is_scattered { scattered } else { spell } {
            Some(place) => self.entries[*place].absorb(entry),
            place @ None => {
                let domain = domain.map(str::to_owned);
                let group = Group { domain, is_scattered, ..Group::default() };
                *place = Some(self.entries.len());
                self.entries.push(entry.to_counting(entry.event.in_general(), group));
            }
        }
    }
}
