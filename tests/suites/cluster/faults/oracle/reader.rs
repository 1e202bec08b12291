//! Those who read the API and the pages. No answer may name what is foreign to them.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use leasehold_harness::{Response, Server, Value, json, within};

use super::log::items;
use super::night::Night;
use super::{LOCKS, PERIOD, STRANGER, last_word};
use crate::TIMEOUT;

pub(super) struct Reader {
    pub(super) name: &'static str,
    pub(super) role: &'static str,
    /// All that it may read. Empty for everything.
    scopes: Vec<&'static str>,
    secret: String,
}

/// One reader's visit to one node. Its requests return `None` if it must be repeated.
pub(super) struct Reading<'a> {
    pub(super) reader: &'a Reader,
    /// The whole period, without a filter.
    pub(super) journal: Value,
    node: &'a Server,
    cookie: String,
    findings: Vec<String>,
}

impl Reader {
    /// An admin, and a credential for each shape of scope.
    pub(super) fn all(night: &Night) -> Vec<Self> {
        let reader = |name, role, scopes, more| Self::new(night, name, role, scopes, more);
        vec![
            Self::admin(night),
            reader("the viewer of all", "viewer", &[], &[]),
            reader("the operator of a domain", "operator", &["payments/"], &[]),
            reader("the viewer of a prefix", "viewer", &["payments/eu/"], &[]),
            reader("the operator of a lock", "operator", &[LOCKS[1]], &[]),
            reader("the client with a read scope", "client", &["payments/eu/"], &["reports/"]),
        ]
    }

    pub(super) fn admin(night: &Night) -> Self {
        Self::new(night, "the admin", "admin", &[], &[])
    }

    fn new(
        night: &Night,
        name: &'static str,
        role: &'static str,
        scopes: &[&'static str],
        read_scopes: &[&'static str],
    ) -> Self {
        let wanted = json!({"role": role, "scopes": scopes, "read_scopes": read_scopes});
        let secret = night.credential(&wanted);
        Self { name, role, scopes: [scopes, read_scopes].concat(), secret }
    }

    pub(super) fn sees(&self, lock: &str) -> bool {
        self.scopes.is_empty() || self.scopes.iter().any(|scope| lock.starts_with(scope))
    }

    /// The query for all of its figures, if it gets any. No scope here has two whole domains.
    pub(super) fn figures_query(&self) -> Option<String> {
        if self.scopes.is_empty() {
            return Some(String::new());
        }
        let lock = LOCKS.iter().find(|lock| self.sees_domain_of(lock))?;
        Some(format!("?domain={}", lock.split_once('/')?.0))
    }

    /// Figures are kept by domain.
    pub(super) fn sees_domain_of(&self, lock: &str) -> bool {
        lock.split_inclusive('/').next().is_some_and(|domain| self.sees(domain))
    }
}

impl<'a> Reading<'a> {
    /// The findings of a visit during which the cluster did not change.
    pub(super) fn judge(
        reader: &'a Reader,
        node: &'a Server,
        check: impl Fn(&mut Self) -> Option<()>,
    ) -> Vec<String> {
        let changes = |journal: &Value| {
            let mut counts = items(&journal["counts"]).to_vec();
            counts.retain(|row| row["kind"] == "leader" || row["kind"] == "outage");
            counts
        };
        within(TIMEOUT, "a reading is undisturbed", || {
            let cookie = sign_in(node, &reader.secret)?;
            let mut this =
                Self { reader, journal: Value::Null, node, cookie, findings: Vec::new() };
            this.journal = this.api("journal?limit=200")?;
            check(&mut this)?;
            let after = this.api("journal?limit=200")?;
            (changes(&after) == changes(&this.journal)).then_some(this.findings)
        })
    }

    pub(super) fn api(&mut self, route: &str) -> Option<Value> {
        let bearer = format!("Bearer {}", self.reader.secret);
        let body = self.get(&format!("/v1/{route}"), ("Authorization", &bearer))?.json();
        let window = body.get("window").unwrap_or(&body);
        items(&window["missing_nodes"]).is_empty().then_some(body)
    }

    pub(super) fn page(&mut self, page: &str) -> Option<String> {
        let cookie = self.cookie.clone();
        let answer = self.get(&format!("/ui/{page}"), ("Cookie", &cookie))?;
        Some(String::from_utf8_lossy(&answer.body).into_owned())
    }

    pub(super) fn report(&mut self, finding: String) {
        self.findings.push(finding);
    }

    pub(super) fn compare<T: PartialOrd + Debug>(
        &mut self,
        what: &str,
        told: T,
        bounds: RangeInclusive<T>,
    ) {
        if !bounds.contains(&told) {
            self.report(format!("{what} is {told:?}, not in {bounds:?}"));
        }
    }

    fn get(&mut self, path: &str, proof: (&str, &str)) -> Option<Response> {
        let joint = if path.contains('?') { '&' } else { '?' };
        let has_period = path.contains("from=") || path.contains(PERIOD);
        let target = if has_period { path.to_owned() } else { format!("{path}{joint}{PERIOD}") };
        let mut client = self.node.client().bearing(None);
        let answer = client.call("GET", &target, &[proof], b"");
        self.compare(&format!("the status of {path}"), answer.status, 200..=200);
        let body = String::from_utf8_lossy(&answer.body);
        let foreign = LOCKS.into_iter().filter(|lock| !self.reader.sees(lock));
        for word in foreign.map(last_word).chain([STRANGER]).filter(|word| body.contains(word)) {
            self.findings.push(format!("{path} names {word}"));
        }
        (answer.status != 503).then_some(answer)
    }
}

fn sign_in(node: &Server, secret: &str) -> Option<String> {
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let body = format!("secret={secret}");
    let answer = node.client().bearing(None).call("POST", "/ui/sign-in", &form, body.as_bytes());
    answer.header("set-cookie")?.split(';').next().map(str::to_owned)
}

/// The words of a page between two marks, without tags.
pub(super) fn words(html: &str, start: &str, end: &str) -> Option<Vec<String>> {
    let part = html.split_once(start)?.1.split_once(end)?.0;
    let texts = part.split('<').map(|it| it.split_once('>').map_or(it, |(_tag, text)| text));
    Some(texts.flat_map(str::split_whitespace).map(str::to_owned).collect())
}

/// The number before the word `next`, as in "6 requests".
pub(super) fn number_before(words: &[String], next: &str) -> Option<u64> {
    let pair = words.windows(2).find(|pair| pair[1].starts_with(next))?;
    pair[0].replace(',', "").parse().ok()
}

/// The first of the words that is a number with this suffix.
pub(super) fn number(words: &[String], suffix: &str) -> Option<f64> {
    words.iter().find_map(|word| word.strip_suffix(suffix)?.replace(',', "").parse().ok())
}
