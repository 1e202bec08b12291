//! Chooses the server: the leader if known, else the last one that served.
//!
//! Leader hints only choose among the configured servers, so a credential goes nowhere else.

use crate::error::Error;
use hyper::Uri;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long a silent server is avoided if others respond, unless it answers a probe.
const AVOID_FOR: Duration = Duration::from_secs(30);
/// How long leader hints to a failed server are ignored.
const UNABLE_FOR: Duration = Duration::from_secs(2);

/// Longer than a failover.
pub(crate) const OUTAGE_MIN: Duration = Duration::from_secs(3);

/// The servers in the order in which they were named, with what is known of each.
#[derive(Debug)]
pub(crate) struct Servers {
    /// Without the slash at the end.
    bases: Vec<String>,
    known: Mutex<Known>,
    /// One liveness probe per server at a time.
    probe_locks: Vec<tokio::sync::Mutex<()>>,
    watches: Vec<LeaderWatch>,
    /// Whether attempts have only failed for [`OUTAGE_MIN`].
    pub(crate) outage: watch::Sender<bool>,
}

/// Lets one attempt at a server look out for a new leader on behalf of all.
#[derive(Debug, Default)]
pub(crate) struct LeaderWatch {
    pub(crate) watcher: tokio::sync::Mutex<()>,
    /// Ends the repeatable attempts that are open at the server.
    pub(crate) was_left: Notify,
}

#[derive(Debug)]
struct Known {
    /// How often another server was chosen.
    switches: u64,
    current: usize,
    failing_since: Option<Instant>,
    is_address_plausible: bool,
    marks: Vec<Mark>,
}

/// What is known of one server.
#[derive(Debug, Clone, Copy, Default)]
struct Mark {
    failed: Option<(Instant, Fault)>,
    heard: Option<Instant>,
    /// Its present outage is in the log.
    is_logged: bool,
    /// Its last request was answered, so the next one probably reuses a connection.
    has_served: bool,
    /// Its node id, once fetched.
    node: Option<u64>,
}

/// How a server failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// No connection to it could be made.
    Absent,
    /// It refused, or the connection broke.
    Unable,
    /// It timed out.
    Silent,
}

/// The server of one attempt, and the number of switches before it was chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Choice {
    number: u64,
    pub(crate) server: usize,
}

/// The result of a leader hint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hint {
    /// The hint was followed or deliberately ignored.
    Settled,
    /// No server is known to have that node id.
    Unknown,
}

impl Servers {
    pub(crate) fn parse(lists: &[String]) -> Result<Self, Error> {
        let urls = Vec::from_iter(lists.iter().flat_map(|list| addresses(list)));
        if urls.is_empty() {
            return Err(Error::invalid("server", "at least one server URL is required"));
        }
        let bases = urls.iter().map(|url| base(url)).collect::<Result<Vec<_>, _>>()?;
        let marks = vec![Mark::default(); bases.len()];
        let probe_locks = bases.iter().map(|_| tokio::sync::Mutex::default()).collect();
        let watches = bases.iter().map(|_| LeaderWatch::default()).collect();
        let known = Mutex::new(Known {
            switches: 0,
            current: 0,
            failing_since: None,
            is_address_plausible: false,
            marks,
        });
        Ok(Self { bases, known, probe_locks, watches, outage: watch::Sender::new(false) })
    }

    pub(crate) fn count(&self) -> usize {
        self.bases.len()
    }

    pub(crate) fn choice(&self) -> Choice {
        let known = self.known.lock();
        Choice { number: known.switches, server: known.current }
    }

    pub(crate) fn base(&self, choice: Choice) -> &str {
        &self.bases[choice.server]
    }

    /// Records a failure and switches servers. Concurrent failures cause only one switch.
    pub(crate) fn move_on(&self, choice: Choice, fault: Fault) {
        let mut known = self.known.lock();
        let now = Instant::now();
        known.marks[choice.server].failed = Some((now, fault));
        if known.failing_since.get_or_insert(now).elapsed() >= OUTAGE_MIN {
            self.outage.send_if_modified(|is_out| !std::mem::replace(is_out, true));
        }
        if known.switches == choice.number {
            let next = known.after(choice.server);
            known.choose(next);
        }
    }

    /// Counts the time that it took to notice a failure as a part of the outage.
    pub(crate) fn fails_since(&self, since: Instant) {
        self.known.lock().failing_since.get_or_insert(since);
    }

    /// Stays with the server that has answered in the place of `first`, and avoids one that it overtook.
    pub(crate) fn switch_to(&self, first: Choice, winner: Choice) {
        let mut known = self.known.lock();
        if winner.server != first.server {
            known.marks[first.server].failed = Some((Instant::now(), Fault::Silent));
        }
        known.choose(winner.server);
    }

    /// Whether any attempt has ended otherwise than by a lasting failure. A wait is silent, so a
    /// standby may have reached Leasehold without an answer.
    pub(crate) fn is_address_plausible(&self) -> bool {
        self.known.lock().is_address_plausible
    }

    pub(crate) fn note_plausible_address(&self) {
        self.known.lock().is_address_plausible = true;
    }

    /// Records any response.
    pub(crate) fn heard(&self, choice: Choice) {
        let mark = &mut self.known.lock().marks[choice.server];
        mark.heard = Some(Instant::now());
        mark.has_served = true;
    }

    /// Logs the first failure of each outage of a server, and the end of that outage.
    pub(crate) fn log(&self, choice: Choice, failure: Option<&str>) {
        let was_logged = std::mem::replace(
            &mut self.known.lock().marks[choice.server].is_logged,
            failure.is_some(),
        );
        let server = self.base(choice);
        match failure {
            Some(cause) if !was_logged => {
                tracing::warn!(server, cause, "requests to a server are failing")
            }
            None if was_logged => tracing::info!(server, "a server is back"),
            _ => {}
        }
    }

    /// Whether a broken connection may be one that a proxy closed while it was idle. That counts once.
    pub(crate) fn excuses_reset(&self, choice: Choice) -> bool {
        std::mem::take(&mut self.known.lock().marks[choice.server].has_served)
    }

    /// Records a success.
    pub(crate) fn served(&self, choice: Choice) {
        self.end_outage();
        let mark = &mut self.known.lock().marks[choice.server];
        mark.failed = None;
        mark.heard = Some(Instant::now());
    }

    /// Records that the service works, even if it refuses.
    pub(crate) fn end_outage(&self) {
        if self.known.lock().failing_since.take().is_some() {
            self.outage.send_if_modified(std::mem::take);
        }
    }

    pub(crate) fn last_heard(&self, choice: Choice) -> Option<Instant> {
        self.known.lock().marks[choice.server].heard
    }

    pub(crate) fn is_silent_since(&self, choice: Choice, since: Instant) -> bool {
        self.known.lock().marks[choice.server].is_silent_since(since)
    }

    /// The servers other than this one.
    pub(crate) fn besides(&self, choice: Choice) -> Vec<Choice> {
        let number = self.known.lock().switches;
        let others = (0..self.count()).filter(|server| *server != choice.server);
        others.map(|server| Choice { number, server }).collect()
    }

    /// Those of them that have given no sign of life since a recent time-out.
    pub(crate) fn frozen_besides(&self, choice: Choice) -> Vec<Choice> {
        let mut others = self.besides(choice);
        others.retain(|other| self.known.lock().marks[other.server].seems_frozen());
        others
    }

    pub(crate) fn watch(&self, choice: Choice) -> &LeaderWatch {
        &self.watches[choice.server]
    }

    /// The server's probe lock.
    pub(crate) fn probe_lock(&self, choice: Choice) -> &tokio::sync::Mutex<()> {
        &self.probe_locks[choice.server]
    }

    /// Handles a forwarded request: prefers `leader` if it is configured and has not just failed.
    pub(crate) fn follow_leader(&self, choice: Choice, leader: u64) -> Hint {
        if self.count() == 1 {
            return Hint::Settled;
        }
        let mut known = self.known.lock();
        if known.marks[choice.server].node == Some(leader) {
            // A node does not forward to itself, so the cached ids are outdated.
            known.marks.iter_mut().for_each(|mark| mark.node = None);
        }
        match known.marks.iter().position(|mark| mark.node == Some(leader)) {
            Some(server) => known.prefer(server),
            None => return Hint::Unknown,
        }
        Hint::Settled
    }

    /// Stores the node ids from a search; `None` for a server that did not respond.
    pub(crate) fn learn(&self, nodes: &[Option<u64>], leader: u64) {
        let mut known = self.known.lock();
        for (mark, node) in known.marks.iter_mut().zip(nodes) {
            mark.node = node.or(mark.node);
        }
        if let Some(server) = known.marks.iter().position(|mark| mark.node == Some(leader)) {
            known.prefer(server);
        }
    }

    pub(crate) fn bases(&self) -> &[String] {
        &self.bases
    }
}

impl Known {
    /// The next server: avoids those that seem frozen, then picks the one that failed longest ago.
    fn after(&self, server: usize) -> usize {
        let avoids_frozen = !self.has_only_slow_ones();
        let count = self.marks.len();
        let ring = (1..=count).map(|step| (server + step) % count);
        let key = |at: &usize| {
            let mark = &self.marks[*at];
            let failed = mark.failed.map(|(failed, _)| failed);
            (avoids_frozen && mark.seems_frozen(), failed)
        };
        ring.min_by_key(key).unwrap_or(server)
    }

    /// Whether a server has timed out in this outage, and all others are silent or absent. It may be
    /// merely slow. One that fell silent while others still served is taken for frozen.
    fn has_only_slow_ones(&self) -> bool {
        let Some(since) = self.failing_since else { return false };
        let has_timed_out = self.marks.iter().any(|mark| mark.is_silent_since(since));
        has_timed_out && !self.marks.iter().any(Mark::may_respond)
    }

    fn prefer(&mut self, server: usize) {
        let mark = &self.marks[server];
        let failed = mark.is_within(Fault::Silent, AVOID_FOR)
            || mark.is_within(Fault::Unable, UNABLE_FOR)
            || mark.is_within(Fault::Absent, UNABLE_FOR);
        if !failed {
            self.choose(server);
        }
    }

    fn choose(&mut self, server: usize) {
        if self.current != server {
            self.current = server;
            self.switches += 1;
        }
    }
}

impl Mark {
    fn is_silent_since(&self, since: Instant) -> bool {
        matches!(self.failed, Some((at, Fault::Silent)) if at >= since)
    }

    fn seems_frozen(&self) -> bool {
        let has_responded_since = self.heard > self.failed.map(|(at, _)| at);
        self.is_within(Fault::Silent, AVOID_FOR) && !has_responded_since
    }

    fn may_respond(&self) -> bool {
        !self.seems_frozen() && !self.is_within(Fault::Absent, AVOID_FOR)
    }

    fn is_within(&self, wanted: Fault, span: Duration) -> bool {
        self.failed.is_some_and(|(at, fault)| fault == wanted && at.elapsed() < span)
    }
}

/// The addresses in a list with commas, as URLs where their meaning is clear.
#[must_use]
pub fn addresses(list: &str) -> Vec<String> {
    // A password may have a comma, and the error must know where the password ends.
    if list.contains('@') {
        return vec![url(list.trim())];
    }
    list.split(',').map(str::trim).filter(|one| !one.is_empty()).map(url).collect()
}

/// Reads the address that a node prints, and one from the browser's address bar.
fn url(typed: &str) -> String {
    let Some((scheme, rest)) = typed.split_once("://") else {
        // To another machine, plain HTTP could give a credential away.
        let address = typed.parse::<SocketAddr>();
        let local_port = typed.strip_prefix("localhost:").and_then(|it| it.parse::<u16>().ok());
        let is_local = address.is_ok_and(|it| it.ip().is_loopback()) || local_port.is_some();
        return if is_local { format!("http://{typed}") } else { typed.to_owned() };
    };
    let scheme = scheme.to_ascii_lowercase();
    let path = rest.split(['?', '#']).next().unwrap_or(rest);
    let of_page = path.rsplit_once('/').and_then(|(folder, page)| {
        // Behind a gateway, `/ui/prod` may be the prefix of a node, but no prefix has a query.
        let is_page = page.is_empty() || path != rest;
        if is_page { folder.strip_suffix("/ui") } else { None }
    });
    let node = path.strip_suffix("/ui").or(of_page).unwrap_or(rest);
    format!("{scheme}://{node}")
}

/// Validates a server URL.
fn base(url: &str) -> Result<String, Error> {
    // A password must not reach a log.
    let shown =
        url.rsplit_once('@').map_or_else(|| url.to_owned(), |(_, host)| format!("...@{host}"));
    let refused =
        |why: &str| Err(Error::invalid("server", format!("the server address `{shown}` {why}")));
    let Ok(uri) = url.parse::<Uri>() else { return refused("is not a URL") };
    match (uri.scheme_str(), uri.authority()) {
        (Some("http" | "https"), Some(authority)) if !authority.as_str().contains('@') => {}
        (Some("http" | "https"), Some(_)) => {
            return refused("must not contain a credential: use the `credential` option instead");
        }
        _ => return refused("is not a URL like http://127.0.0.1:7070"),
    }
    // The connector would take a port that is no number for 80.
    let has_port = uri.authority().is_some_and(|all| all.as_str() != all.host());
    if has_port && uri.port_u16().is_none_or(|port| port == 0) {
        return refused("has an invalid port: it must be from 1 to 65535");
    }
    if url.contains('#') || url.matches("://").count() > 1 {
        return refused("is not a single URL like http://127.0.0.1:7070");
    }
    if uri.query().is_some() {
        return refused("must not have a query string");
    }
    Ok(url.trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn servers(urls: &[&str]) -> Result<Servers, Error> {
        Servers::parse(&urls.iter().map(|url| (*url).to_owned()).collect::<Vec<_>>())
    }

    fn three() -> Servers {
        servers(&["http://a", "http://b/", "http://c/p/"]).expect("legal URLs")
    }

    fn asked(servers: &Servers) -> &str {
        servers.base(servers.choice())
    }

    fn fails(servers: &Servers, fault: Fault) {
        servers.move_on(servers.choice(), fault);
    }

    #[test]
    fn calls_that_fail_together_move_on_once() {
        let servers = three();
        let (first, second) = (servers.choice(), servers.choice());
        servers.move_on(first, Fault::Unable);
        servers.move_on(second, Fault::Unable);
        assert_eq!(asked(&servers), "http://b");
        fails(&servers, Fault::Unable);
        assert_eq!(asked(&servers), "http://c/p");
        fails(&servers, Fault::Unable);
        assert_eq!(asked(&servers), "http://a");
    }

    #[test]
    fn a_server_that_is_silent_is_left_alone_while_there_are_others() {
        let servers = three();
        fails(&servers, Fault::Silent);
        for expected in ["http://b", "http://c/p", "http://b", "http://c/p"] {
            assert_eq!(asked(&servers), expected);
            fails(&servers, Fault::Unable);
        }
        fails(&servers, Fault::Silent);
        fails(&servers, Fault::Silent);
        assert_eq!(asked(&servers), "http://a", "the one that was silent longest ago");
    }

    #[test]
    fn a_server_that_is_absent_does_not_keep_the_turn_from_slow_ones() {
        let servers = three();
        for fault in [Fault::Absent, Fault::Silent, Fault::Silent] {
            fails(&servers, fault);
        }
        assert_eq!(asked(&servers), "http://a");
        fails(&servers, Fault::Absent);
        assert_eq!(asked(&servers), "http://b");
    }

    #[test]
    fn a_server_that_is_absent_keeps_its_turn_because_it_may_be_restarting() {
        let servers = three();
        for fault in [Fault::Silent, Fault::Absent, Fault::Unable] {
            fails(&servers, fault);
        }
        assert_eq!(asked(&servers), "http://b");
    }

    #[test]
    fn a_restart_sends_no_call_to_a_server_that_froze_earlier() {
        let servers = servers(&["http://a", "http://b"]).expect("legal URLs");
        fails(&servers, Fault::Silent);
        servers.served(servers.choice());
        fails(&servers, Fault::Absent);
        assert_eq!(asked(&servers), "http://b");
    }

    #[test]
    fn one_server_stays_the_one_that_is_asked() {
        let servers = servers(&["http://a"]).expect("a legal URL");
        fails(&servers, Fault::Silent);
        assert_eq!(asked(&servers), "http://a");
        assert_eq!(servers.follow_leader(servers.choice(), 7), Hint::Settled);
    }

    #[test]
    fn the_leader_is_asked_once_it_is_known_which_server_it_is() {
        let servers = three();
        assert_eq!(servers.follow_leader(servers.choice(), 3), Hint::Unknown);
        servers.learn(&[Some(1), None, Some(3)], 3);
        assert_eq!(asked(&servers), "http://c/p");
        assert_eq!(servers.follow_leader(servers.choice(), 1), Hint::Settled);
        assert_eq!(asked(&servers), "http://a");
        // Node 2 may be the silent server, or none of these.
        assert_eq!(servers.follow_leader(servers.choice(), 2), Hint::Unknown);
        assert_eq!(asked(&servers), "http://a");
    }

    #[test]
    fn a_leader_that_just_failed_is_not_asked_before_those_that_serve() {
        for fault in [Fault::Silent, Fault::Unable, Fault::Absent] {
            let servers = three();
            servers.learn(&[Some(1), Some(2), Some(3)], 1);
            let first = servers.choice();
            servers.move_on(first, fault);
            servers.follow_leader(servers.choice(), 1);
            assert_eq!(asked(&servers), "http://b");
            servers.served(first);
            servers.follow_leader(servers.choice(), 1);
            assert_eq!(asked(&servers), "http://a");
        }
    }

    #[test]
    fn ids_that_contradict_what_happens_are_forgotten() {
        let servers = three();
        servers.learn(&[Some(1), Some(2), Some(3)], 1);
        assert_eq!(servers.follow_leader(servers.choice(), 1), Hint::Unknown);
        assert_eq!(servers.follow_leader(servers.choice(), 2), Hint::Unknown);
    }

    #[test]
    fn what_is_no_server_is_refused_with_a_reason() {
        for (url, why) in [
            ("", "at least one"),
            ("node-1:7070", "not a URL like"),
            ("ftp://a", "not a URL like"),
            ("http://a:70700", "port"),
            ("http://a:", "port"),
            ("http://[::1]:7o70", "port"),
            ("http://a/;http://b", "not a single URL"),
            ("http://a#b", "not a single URL"),
            ("http://user:secret@a", "credential"),
            ("http://a/?b", "query"),
            ("http://", "not a URL"),
        ] {
            let error = servers(&[url]).expect_err(url);
            assert!(matches!(error, Error::Invalid(_)), "{url}");
            assert!(error.to_string().contains(why), "{url}: {error}");
        }
        assert!(servers(&[]).is_err());
    }
}
