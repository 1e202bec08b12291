//! The report of `leasehold fence test`, and the findings that `fence status` shares with it.
//!
//! The test runs *races*, in which stale and current lock holders compete to write. Each race runs
//! through a *schema*, which here means one set of statements for *sealing* (recording a new
//! holder's token), reading and writing. Most races must lose no write. A *control* is a
//! deliberately unsafe race that must lose writes, to show that the test could detect a faulty
//! fence.

use crate::races::Race;
use crate::races::count::Count;
use crate::stop::Stopped;
use serde::Serialize;

/// How the race counts towards the verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Weight {
    /// The fence must hold: any stale or lost write in this race fails the test.
    Judged,
    /// The race has no fence, or reads before it seals. It must lose writes, or the other races
    /// prove nothing.
    Control,
}

/// The result of one race with one set of statements.
#[derive(Debug, Clone, Serialize)]
pub struct Row {
    /// The statements that were used: a way of using the fence such as `guard`, `own` for the
    /// user's statements, or `none` for writes without a fence.
    pub schema: String,
    /// The isolation level, for PostgreSQL.
    pub isolation: Option<&'static str>,
    /// The name of the race.
    pub race: &'static str,
    /// How the race counts towards the verdict.
    pub weight: Weight,
    /// Rounds that were finished.
    pub rounds: u64,
    /// Writes that were attempted in those rounds.
    pub writes: u64,
    /// Writes that the store refused.
    pub refused: u64,
    /// Transactions that were retried.
    pub retries: u64,
    /// Stale writes that were accepted, plus accepted writes that were later lost.
    pub got_through: u64,
    /// Writes and seals of the current holder that were refused. Each is a fault of the fence.
    pub denied: u64,
}

impl Row {
    pub(crate) fn new(
        schema: &str,
        isolation: Option<&'static str>,
        race: Race,
        weight: Weight,
        count: &Count,
    ) -> Self {
        Self {
            schema: schema.to_owned(),
            isolation,
            race: race.name(),
            weight,
            rounds: count.rounds,
            writes: count.writes,
            refused: count.refused,
            retries: count.retries,
            got_through: count.through,
            denied: count.denied,
        }
    }
}

/// How much a finding matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// Information that needs no action.
    Note,
    /// The fence can fail in some circumstances, such as a crash or a failover.
    Warning,
    /// The fence is faulty: stale writes get through, or current writes are refused.
    Hole,
}

impl Severity {
    /// The name in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Hole => "hole",
        }
    }
}

/// A problem or a fact that a test or a status check has found, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// How much it matters.
    pub severity: Severity,
    /// The stable code.
    pub code: &'static str,
    /// The observation.
    pub detail: String,
    /// What to do.
    pub advice: String,
}

impl Finding {
    pub(crate) fn new(
        severity: Severity,
        code: &'static str,
        detail: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        Self { severity, code, detail: detail.into(), advice: advice.into() }
    }
}

/// How a test ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// No judged race lost a write, and a control did.
    Fenced,
    /// Something got through, or the current holder was refused.
    NotFenced,
    /// The fence showed no fault, but that proves nothing: no control lost a write, or only
    /// controls ran.
    Unproven,
    /// The test was stopped, or failed with an error, before it had found a fault.
    Unfinished,
}

/// The result of a test.
#[derive(Debug, Clone, Serialize)]
pub struct Report {
    /// The store and its version.
    pub store: String,
    /// The version of the installed fence: the SQL kit in PostgreSQL, or the function library in
    /// Redis.
    pub kit: Option<i64>,
    /// One row per race.
    pub races: Vec<Row>,
    /// What was found, the worst first.
    pub findings: Vec<Finding>,
    /// What the cleanup could not remove.
    pub left: Vec<String>,
    /// Why the test ended early, if it did.
    pub stopped: Option<Stopped>,
    /// The overall result.
    pub verdict: Verdict,
}

impl Report {
    pub(crate) fn new(store: String, kit: Option<i64>) -> Self {
        Self {
            store,
            kit,
            races: Vec::new(),
            findings: Vec::new(),
            left: Vec::new(),
            stopped: None,
            verdict: Verdict::Unfinished,
        }
    }

    /// Adds a finding, unless the report already has an equal one.
    pub(crate) fn find(&mut self, finding: Finding) {
        if !self.findings.contains(&finding) {
            self.findings.push(finding);
        }
    }

    /// Sorts the findings, and sets the verdict.
    pub(crate) fn conclude(mut self) -> Self {
        self.findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        self.verdict = self.judge();
        self
    }

    fn judge(&self) -> Verdict {
        let hole = self.findings.iter().any(|finding| finding.severity == Severity::Hole);
        let judged = || self.races.iter().filter(|row| row.weight == Weight::Judged);
        if hole || judged().any(|row| row.got_through > 0 || row.denied > 0) {
            return Verdict::NotFenced;
        }
        if self.stopped.is_some() || self.races.is_empty() {
            return Verdict::Unfinished;
        }
        if judged().next().is_none() {
            return Verdict::Unproven;
        }
        let mut controls = self.races.iter().filter(|row| row.weight == Weight::Control);
        if controls.any(|row| row.got_through > 0) { Verdict::Fenced } else { Verdict::Unproven }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(weight: Weight, got_through: u64, denied: u64) -> Row {
        let count = Count { rounds: 1, through: got_through, denied, ..Count::default() };
        Row::new("guard", None, Race::Paused, weight, &count)
    }

    fn verdict(rows: &[Row], stopped: Option<&str>) -> Verdict {
        let mut report = Report::new("a store".to_owned(), None);
        report.races = rows.to_vec();
        report.stopped = stopped.map(|why| Stopped { code: "interrupted", detail: why.to_owned() });
        report.conclude().verdict
    }

    #[test]
    fn nothing_is_proven_by_races_that_cannot_lose() {
        let fenced = row(Weight::Judged, 0, 0);
        assert_eq!(verdict(&[fenced.clone(), row(Weight::Control, 3, 0)], None), Verdict::Fenced);
        assert_eq!(verdict(&[fenced.clone(), row(Weight::Control, 0, 0)], None), Verdict::Unproven);
        assert_eq!(verdict(&[fenced], None), Verdict::Unproven);
        assert_eq!(verdict(&[row(Weight::Control, 3, 0)], None), Verdict::Unproven);
        assert_eq!(verdict(&[], None), Verdict::Unfinished);
    }

    #[test]
    fn what_got_through_counts_however_the_test_ended() {
        let hole = row(Weight::Judged, 1, 0);
        assert_eq!(verdict(std::slice::from_ref(&hole), Some("stopped")), Verdict::NotFenced);
        assert_eq!(verdict(&[row(Weight::Judged, 0, 1)], None), Verdict::NotFenced);
        let sound = [row(Weight::Judged, 0, 0), row(Weight::Control, 1, 0)];
        assert_eq!(verdict(&sound, Some("stopped")), Verdict::Unfinished);
    }
}
