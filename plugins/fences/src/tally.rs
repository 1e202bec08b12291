//! The parts of `fence test` that PostgreSQL and Redis share: selecting the races, running them,
//! recording their results, and retrying the cleanup.
//!
//! A *race* lets stale and current lock holders compete to write. It runs through a *schema*, which
//! here means one set of statements for *sealing* (recording a new holder's token), reading and
//! writing. A *judged* race must lose no write. A *control* is deliberately unsafe, and must lose
//! writes to show that the test can detect a fault. The rounds of a race are spread over several
//! [`Lane`]s, each of which is one resource with its own connections.

use crate::advice::{self, RaceContext, Remedies};
use crate::error::Error;
use crate::races::count::Count;
use crate::races::lane::Lane;
use crate::races::store::Session;
use crate::races::{self, Race};
use crate::report::{Report, Row, Weight};
use crate::stop::Stop;
use std::time::Duration;

const TIDY_TRIES: u32 = 3;
/// Bounds each cleanup attempt against a hung store.
const TIDY_TIME: Duration = Duration::from_secs(8);

/// A callback that gets the result of each race as soon as that race has ended.
pub type OnRow<'a> = &'a dyn Fn(&Row);

/// The races of one schema at one isolation level.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RaceSet<'a> {
    pub(crate) schema: &'a str,
    pub(crate) isolation: Option<&'static str>,
    /// The races that the schema supports, in running order.
    pub(crate) races: &'a [(Race, Weight)],
    /// The races that the user selected with `--race`. Empty means all.
    pub(crate) wanted: &'a [Race],
    pub(crate) rounds: u64,
    pub(crate) has_seal: bool,
    pub(crate) remedies: &'a Remedies,
    /// The number of steps in a write: its statements, and its commit if it has one.
    pub(crate) steps: usize,
    /// The number of rounds of the race `token-widths`. It is 0 if the test has no resource for
    /// that race.
    pub(crate) widths: u64,
}

impl<'a> RaceSet<'a> {
    /// Whether any selected race can run.
    pub(crate) fn runs_any(&self) -> bool {
        self.races.iter().any(|&(race, _)| self.is_wanted(race))
    }

    /// Whether a race runs. The control `read-before-seal` runs whenever a judged race does, even
    /// if it was not selected, because without a control the test would be inconclusive.
    fn runs(&self, race: Race, weight: Weight) -> bool {
        let judged =
            |&(race, weight): &(Race, Weight)| weight == Weight::Judged && self.is_wanted(race);
        let along = weight == Weight::Control && race == Race::ReadFirst;
        self.is_wanted(race) || (along && self.races.iter().any(judged))
    }

    fn is_wanted(&self, race: Race) -> bool {
        (self.wanted.is_empty() || self.wanted.contains(&race)) && self.is_possible(race)
    }

    fn possible(self) -> impl Iterator<Item = Race> + 'a {
        self.races.iter().map(|(race, _)| *race).filter(move |race| self.is_possible(*race))
    }

    /// Whether the race makes sense here. A holder can pause within a write only if the write has
    /// more than one step.
    fn is_possible(&self, race: Race) -> bool {
        match race {
            Race::Stopped => self.steps > 1,
            Race::Widths => self.widths > 0,
            _ => true,
        }
    }
}

/// The races for statements that have a fence, with `read-before-seal` as their control. If each
/// token may write only `once`, the race `once` takes the place of `equal-token`.
pub(crate) fn judged(once: bool) -> Vec<(Race, Weight)> {
    Race::ALL
        .into_iter()
        .filter(|race| *race != if once { Race::Equal } else { Race::Once })
        .map(|race| match race {
            Race::ReadFirst => (race, Weight::Control),
            _ => (race, Weight::Judged),
        })
        .collect()
}

/// Fails if `--only` and `--race` leave no race to run. `parts` are the names that `--only`
/// accepts.
pub(crate) fn check(race_sets: &[RaceSet<'_>], parts: &[&str]) -> Result<(), Error> {
    if race_sets.is_empty() {
        return Err(Error::Usage(format!(
            "--only names an unknown part for this store; the valid parts are {}",
            parts.join(", ")
        )));
    }
    if race_sets.iter().any(RaceSet::runs_any) {
        return Ok(());
    }
    let races: Vec<&str> =
        race_sets.iter().flat_map(|race_set| race_set.possible()).map(Race::name).collect();
    Err(Error::Usage(format!(
        "none of the races selected with --race can run in the selected parts of the test ({}); \
         the available races are {}",
        race_sets.iter().map(|race_set| race_set.schema).collect::<Vec<_>>().join(", "),
        races.join(", "),
    )))
}

const TOKEN_MAX: u64 = (1 << 53) - 1;
/// The most tokens that one round uses on a raced resource.
const TOKENS_PER_ROUND: u64 = 3;

/// Fails if the test could run out of tokens. It starts above the token `highest`, and runs all
/// races `times` times, with `rounds` rounds each.
pub(crate) fn fits(highest: u64, rounds: u64, times: usize) -> Result<(), Error> {
    let runs = u64::try_from(times).unwrap_or(u64::MAX).saturating_mul(Race::ALL.len() as u64 + 1);
    let used = rounds.saturating_add(1).saturating_mul(TOKENS_PER_ROUND).saturating_mul(runs);
    if highest.saturating_add(used) <= TOKEN_MAX {
        return Ok(());
    }
    Err(Error::Usage(format!(
        "the test may use {used} tokens above {highest}, which would exceed the largest possible \
         token, {TOKEN_MAX}: lower --token-from or --rounds"
    )))
}

/// The error for a named resource that is in use.
pub(crate) fn in_use(resource: &str, why: &str) -> Error {
    Error::Usage(format!(
        "the resource {resource} is in use: {why}. The test would overwrite the resource's value \
         and raise its highest token, so the fence could refuse the real holder of the lock \
         afterwards; pass --overwrite to accept that"
    ))
}

/// Runs the races of a set one after another, and adds their results and findings to `report`.
/// Stops at the first error. A race that merely finds a fault is not an error.
pub(crate) async fn run<S: Session>(
    race_set: RaceSet<'_>,
    lanes: &mut [Lane<S>],
    report: &mut Report,
    stop: &Stop,
    on_row: OnRow<'_>,
) -> Result<(), Error> {
    let (mut compares, mut sinks) = (false, false);
    for &(race, weight) in race_set.races {
        if !race_set.runs(race, weight) || stop.asked() {
            continue;
        }
        let (count, outcome) = match weight {
            Weight::Judged if race == Race::Widths => run_widths(lanes, stop).await,
            Weight::Judged => races::run(lanes, race, race_set.rounds, stop).await,
            Weight::Control => races::control(lanes, race, race_set.rounds, stop).await,
        };
        // Remember what this race has shown, because the diagnosis of later races depends on it.
        // `compares`: stale writes are refused, so the write compares tokens. `sinks`: a seal with
        // an older token lowers the recorded token.
        compares |= race == Race::Paused && count.through == 0 && count.refused > 0;
        sinks |= race == Race::Seals && count.through > 0 && compares;
        let context = RaceContext {
            schema: race_set.schema,
            isolation: race_set.isolation,
            race,
            weight,
            has_seal: race_set.has_seal,
            compares,
            sinks,
        };
        for finding in advice::of(context, &count, race_set.remedies) {
            report.find(finding);
        }
        let row = Row::new(race_set.schema, race_set.isolation, race, weight, &count);
        on_row(&row);
        report.races.push(row);
        outcome?;
    }
    Ok(())
}

/// Runs `token-widths` once, on the first lane.
async fn run_widths<S: Session>(lanes: &mut [Lane<S>], stop: &Stop) -> (Count, Result<(), Error>) {
    let lanes = lanes.split_at_mut(lanes.len().min(1)).0;
    let rounds = lanes.iter().map(|lane| lane.widths_resource.rounds()).sum();
    races::run(lanes, Race::Widths, rounds, stop).await
}

/// Copies each lane's last token into `resources`, so that the next set of races continues above
/// it.
pub(crate) fn record_tokens<S: Session>(resources: &mut [(String, u64)], lanes: &[Lane<S>]) {
    for ((_, token), lane) in resources.iter_mut().zip(lanes) {
        *token = lane.token;
    }
}

/// Lists the resources for a message.
pub(crate) fn names(resources: &[(String, u64)]) -> String {
    let names: Vec<&str> = resources.iter().map(|(name, _)| name.as_str()).collect();
    names.join(", ")
}

/// Describes what remains if the user gave a setup and no cleanup.
pub(crate) fn left_by_setup(resources: &[(String, u64)]) -> String {
    format!("what --setup made for {}: give --cleanup to have the test remove it", names(resources))
}

/// Runs a cleanup, and retries it if it fails or times out. The argument of `attempt` is true for a
/// retry.
pub(crate) async fn tidy<T>(
    mut attempt: impl AsyncFnMut(bool) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut tries = 0;
    loop {
        let done = tokio::time::timeout(TIDY_TIME, attempt(tries > 0)).await;
        let done = done.unwrap_or_else(|_| {
            Err(Error::Unreachable("the store did not answer the cleanup in time".to_owned()))
        });
        tries += 1;
        if done.is_ok() || tries == TIDY_TRIES {
            return done;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REMEDIES: Remedies = Remedies { guard: "", one_step: "", seal: "" };
    const RACES: [(Race, Weight); 5] = [
        (Race::Equal, Weight::Judged),
        (Race::Widths, Weight::Judged),
        (Race::Stopped, Weight::Judged),
        (Race::Updates, Weight::Judged),
        (Race::ReadFirst, Weight::Control),
    ];

    fn race_set(wanted: &[Race]) -> RaceSet<'_> {
        RaceSet {
            schema: "set",
            isolation: None,
            races: &RACES,
            wanted,
            rounds: 1,
            has_seal: true,
            remedies: &REMEDIES,
            steps: 1,
            widths: 0,
        }
    }

    fn run_of(wanted: &[Race]) -> Vec<Race> {
        let race_set = race_set(wanted);
        let runs = RACES.iter().filter(|(race, weight)| race_set.runs(*race, *weight));
        runs.map(|(race, _)| *race).collect()
    }

    #[test]
    fn a_race_that_is_judged_brings_the_one_that_has_to_lose() {
        assert_eq!(run_of(&[Race::Updates]), [Race::Updates, Race::ReadFirst]);
        assert_eq!(run_of(&[]), [Race::Equal, Race::Updates, Race::ReadFirst]);
        assert_eq!(run_of(&[Race::ReadFirst]), [Race::ReadFirst]);
        assert_eq!(run_of(&[Race::Stopped]), [], "a write of one step does not stop in between");
        assert_eq!(run_of(&[Race::Widths]), [], "there is no resource to wear out");
    }

    #[test]
    fn a_test_that_would_run_out_of_tokens_does_not_begin() {
        assert_eq!(fits(0, 10_000_000, 21), Ok(()));
        assert!(fits(TOKEN_MAX - 100, 10, 1).is_err());
        assert!(fits(1, u64::MAX, usize::MAX).is_err());
    }

    #[test]
    fn nothing_to_run_is_wrong_use_and_says_what_there_is() {
        assert_eq!(check(&[race_set(&[Race::Updates])], &["set"]), Ok(()));
        let describe = |race_sets: &[RaceSet<'_>]| match check(race_sets, &["set", "call"]) {
            Err(Error::Usage(why)) => why,
            other => panic!("{other:?}"),
        };
        assert!(describe(&[]).contains("set, call"));
        let message = describe(&[race_set(&[Race::Once])]);
        assert!(message.contains("updates") && message.contains("of the test (set)"), "{message}");
    }
}
