//! Decides which domains get statistics of their own. Clients choose the names of domains, so only
//! a fixed number of *places* exists, and the caller counts all other domains together.
//!
//! A domain takes a free place with its first request. But lock names that begin with an id make a
//! domain each, and soon leave no place free. A new domain then takes the place of one with a lower
//! [`Standing`]. Domains of equal standing never displace each other, so a flood of names does not
//! create a flood of Prometheus series.
//!
//! The *form* of a name is the name without its numbers and ids, so `job-1` and `job-2` have the
//! same form.

use crate::keys::key;
use leasehold_util::name_form::hash_form;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::take;
use std::sync::Arc;

/// A domain is *steady* once it has been used for this long without a pause. The few requests for
/// one id rarely last that long.
const STEADY_AFTER_MS: u64 = 180_000;
/// A pause of this length ends a [`Spell`] of use. It is longer than a minute, so that a job that
/// runs each minute becomes steady.
pub(crate) const PAUSE_MS: u64 = 90_000;
/// How many domains without a place are watched for steady use. They take 200 KiB.
const WATCHED_MAX: u64 = 4_096;

/// The domains that have settings of their own.
pub(crate) type Configured = Arc<BTreeSet<Arc<str>>>;

/// How strong a domain's claim to a place is. The fields are compared in order, so an earlier one
/// outweighs all later ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Standing {
    /// Whether the domain has settings of its own.
    is_configured: bool,
    /// Whether the domain has been used for [`STEADY_AFTER_MS`] without a pause.
    is_steady: bool,
    /// Whether no other domain with a place had the same form when this one got its place.
    is_distinct: bool,
}

/// A time of use without a pause.
#[derive(Clone, Copy)]
struct Spell {
    from_ms: u64,
    last_ms: u64,
}

struct Place<T> {
    figures: T,
    /// The hash of the form of the domain's name.
    form: u64,
    standing: Standing,
    spell: Spell,
    /// Whether the domain has had a request since the last *tick*, the periodic call that advances
    /// the time.
    is_used: bool,
}

/// The figures of a bounded number of domains.
pub(crate) struct Places<T> {
    places: BTreeMap<String, Place<T>>,
    places_max: usize,
    /// A domain without a request for this long gives up its place.
    idle_ms: u64,
    /// The domains without a place that are watched for steady use. A domain's hash selects one of
    /// [`WATCHED_MAX`] slots, and the slot holds that hash and the domain's spell.
    watched: HashMap<u64, (u64, Spell)>,
    /// The domains that had settings at the last tick.
    configured: Configured,
    /// The time of the last tick.
    now_ms: u64,
}

impl Spell {
    fn at(now_ms: u64) -> Self {
        Self { from_ms: now_ms, last_ms: now_ms }
    }

    /// The time since the last use. It is an absolute difference, because the clock may have been
    /// set back.
    fn pause_ms(self, now_ms: u64) -> u64 {
        now_ms.abs_diff(self.last_ms)
    }

    fn extend(&mut self, now_ms: u64) {
        if self.pause_ms(now_ms) >= PAUSE_MS {
            self.from_ms = now_ms;
        }
        self.last_ms = now_ms;
    }

    fn is_steady(self) -> bool {
        self.last_ms >= self.from_ms + STEADY_AFTER_MS
    }
}

impl<T> Places<T> {
    pub(crate) fn new(places_max: usize, idle_ms: u64) -> Self {
        Self {
            places: BTreeMap::new(),
            places_max,
            idle_ms,
            watched: HashMap::new(),
            configured: Configured::default(),
            now_ms: 0,
        }
    }

    /// Notes a request of a domain that has a place, and returns its figures.
    pub(crate) fn visit(&mut self, domain: &str) -> Option<&mut T> {
        let place = self.places.get_mut(domain)?;
        place.is_used = true;
        Some(&mut place.figures)
    }

    /// Notes a request of a domain that has no place, and returns its figures if it gets one. `new`
    /// creates those figures. If another domain has to make room, `displaced` is called with its
    /// name and figures.
    pub(crate) fn claim(
        &mut self,
        domain: &str,
        new: impl FnOnce() -> T,
        displaced: impl FnOnce(&str, T),
    ) -> Option<&mut T> {
        let form = hash_form(domain);
        let is_distinct = self.places.values().all(|place| place.form != form);
        let standing = Standing {
            is_configured: self.configured.contains(domain),
            is_steady: self.watch(domain) && (is_distinct || self.room_for_steady_alike() > 0),
            is_distinct,
        };
        if self.places.len() >= self.places_max {
            let lower = self.places.iter().filter(|(_, place)| place.standing < standing);
            let (lowest, _) = lower.min_by_key(|(_, it)| (it.standing, it.spell.last_ms))?;
            let lowest = lowest.clone();
            displaced(&lowest, self.places.remove(&lowest)?.figures);
        }
        let spell = Spell::at(self.now_ms);
        let place = Place { figures: new(), form, standing, spell, is_used: true };
        Some(&mut self.places.entry(domain.to_owned()).or_insert(place).figures)
    }

    /// Tracks the use of a domain without a place, and returns whether this request makes it
    /// steady.
    ///
    /// A domain keeps its slot until it is steady or pauses. So a flood of other names can delay
    /// the start of the watching, but cannot interrupt it.
    fn watch(&mut self, domain: &str) -> bool {
        let own = key(domain);
        let slot = own % WATCHED_MAX;
        let (watched, spell) = self.watched.entry(slot).or_insert((own, Spell::at(self.now_ms)));
        let is_taken = *watched != own && spell.pause_ms(self.now_ms) < PAUSE_MS;
        if is_taken {
            return false;
        }
        *watched = own;
        spell.extend(self.now_ms);
        let is_steady = spell.is_steady();
        if is_steady {
            self.watched.remove(&slot);
        }
        is_steady
    }

    /// How many more domains may count as steady although they are not distinct.
    ///
    /// A domain that is only an id looks steady too, for as long as its lock is renewed. Such
    /// domains count as steady in at most half of the places, or they would leave none for rare
    /// domains.
    fn room_for_steady_alike(&self) -> usize {
        let standings = self.places.values().map(|place| place.standing);
        let taken = standings.filter(|it| it.is_steady && !it.is_distinct).count();
        (self.places_max / 2).saturating_sub(taken)
    }

    /// Advances the time, and updates each domain's standing. Returns the domains that have been
    /// idle for too long, and have lost their places.
    pub(crate) fn tick(&mut self, now_ms: u64, configured: Configured) -> Vec<String> {
        let mut room = self.room_for_steady_alike();
        for (domain, Place { standing, spell, is_used, .. }) in &mut self.places {
            if take(is_used) {
                spell.extend(now_ms);
            }
            standing.is_configured = configured.contains(domain.as_str());
            let has_become_steady = spell.is_steady() && !standing.is_steady;
            if has_become_steady && (standing.is_distinct || room > 0) {
                standing.is_steady = true;
                room -= usize::from(!standing.is_distinct);
            }
        }
        self.configured = configured;
        self.now_ms = now_ms;
        let idle = self.places.extract_if(.., |_, it| it.spell.pause_ms(now_ms) >= self.idle_ms);
        idle.map(|(domain, _)| domain).collect()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.places.keys().cloned().collect()
    }

    /// The figures of a domain that has a place. Unlike a visit, this does not count as use.
    pub(crate) fn get_mut(&mut self, domain: &str) -> Option<&mut T> {
        self.places.get_mut(domain).map(|place| &mut place.figures)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&str, &mut T)> {
        self.places.iter_mut().map(|(domain, place)| (domain.as_str(), &mut place.figures))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sixteen places, each with a count of requests.
    struct Scene {
        places: Places<u64>,
        displaced: usize,
    }

    impl Scene {
        /// Ten minutes, with the domains of each second's requests.
        fn play(configured: &[&str], requests: impl Fn(u64) -> Vec<String>) -> Self {
            let configured: Configured = Arc::new(configured.iter().map(|&it| it.into()).collect());
            let mut scene = Self { places: Places::new(16, 3_600_000), displaced: 0 };
            for second in 0..600 {
                scene.places.tick(second * 1_000, Arc::clone(&configured));
                for domain in requests(second) {
                    scene.count(&domain);
                }
            }
            scene
        }

        /// Returns the domain's own count.
        fn count(&mut self, domain: &str) -> Option<u64> {
            let count = match self.places.visit(domain) {
                Some(count) => count,
                None => self.places.claim(domain, || 0, |_, _| self.displaced += 1)?,
            };
            *count += 1;
            Some(*count)
        }
    }

    /// An id that does not look like one.
    fn letters(number: u64) -> String {
        number.to_string().bytes().map(|digit| char::from(digit - b'0' + b'k')).collect()
    }

    #[test]
    fn ids_displace_nobody_and_yield_to_the_first_request_of_a_nightly_job() {
        let thrice =
            |second: u64| [0, 30, 60].map(|ahead| format!("job-{}", second + ahead)).into();
        let mut scene = Scene::play(&["job-9999"], thrice);
        assert_eq!(scene.displaced, 0);
        for domain in ["nightly", "s3-backup", "job-9999"] {
            assert_eq!(scene.count(domain), Some(1), "{domain}");
        }
        assert_eq!(scene.places.places.len(), 16);
    }

    #[test]
    fn a_job_of_each_minute_gets_a_place_whatever_the_ids_look_like() {
        let forms: [fn(u64) -> String; 2] = [letters, |number| format!("tenant-{number}")];
        for id in forms {
            let mut scene = Scene::play(&[], |second| match second {
                0 => (100..200).map(id).collect(),
                _ if second.is_multiple_of(60) => vec![id(7)],
                _ => Vec::new(),
            });
            assert!(scene.count(&id(7)) > Some(1), "{}", id(7));
            assert_eq!(scene.displaced, 1);
        }
    }

    #[test]
    fn ids_that_are_renewed_for_long_leave_room_for_rare_domains() {
        let mut scene = Scene::play(&[], |second| match second {
            0 => vec!["hourly".to_owned()],
            _ => (0..40).map(|number| format!("job-{number}")).collect(),
        });
        assert_eq!(scene.count("hourly"), Some(2));
        assert_eq!(scene.count("nightly"), Some(1));
        assert!(scene.displaced <= 9, "{}", scene.displaced);
    }

    #[test]
    fn steady_domains_yield_only_to_a_configured_one() {
        let mut scene = Scene::play(&["payments"], |_| (0..20).map(letters).collect());
        assert_eq!(scene.displaced, 0);
        assert_eq!(scene.count("nightly"), None);
        assert_eq!(scene.count("payments"), Some(1));
    }
}
