//! Keeps track of the configured servers, and chooses the one for the next attempt. It also parses
//! their URLs.
//!
//! All calls of a client use the same *current* server: the leader if it is known, and otherwise
//! the last server that served. When that server fails, the client switches to the server whose
//! last failure is longest ago. It avoids a server that *seems frozen*, which means that the server
//! has recently timed out and not answered since, because each attempt there costs a whole timeout.
//!
//! A follower that forwards a request names the leader's node id in its response. Such a *hint*
//! only chooses among the configured servers, so the credential is never sent to any other address.
//!
//! An *outage* begins with a failed attempt, and lasts until any server serves again.

use crate::error::Error;
use hyper::Uri;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// How long a server that has timed out is avoided while others respond, unless it answers a probe
/// (a request to `/livez`).
const AVOID_FOR: Duration = Duration::from_secs(30);
/// How long hints are ignored that point to a server that could not be reached or could not serve.
/// Otherwise a follower's outdated hint would send calls straight back to a leader that has just
/// failed.
const UNABLE_FOR: Duration = Duration::from_secs(2);

/// An outage is reported to the application only after this long, so that an ordinary failover is
/// not reported.
pub(crate) const OUTAGE_MIN: Duration = Duration::from_secs(3);

/// The servers in the order in which they were named, with what is known of each.
#[derive(Debug)]
pub(crate) struct Servers {
    /// The base URLs, without a trailing slash.
    bases: Vec<String>,
    known: Mutex<Known>,
    /// One mutex for each server, held during a probe, so that many waiting calls do not all probe
    /// it.
    probe_locks: Vec<tokio::sync::Mutex<()>>,
    watches: Vec<LeaderWatch>,
    /// Whether an outage has lasted for [`OUTAGE_MIN`].
    pub(crate) outage: watch::Sender<bool>,
}

/// Lets one of the attempts that are open at a server watch for a new leader on behalf of them all;
/// see `liveness`.
#[derive(Debug, Default)]
pub(crate) struct LeaderWatch {
    /// Held by the attempt that is watching.
    pub(crate) watcher: tokio::sync::Mutex<()>,
    /// Notified when the client leaves the server for a new leader. That ends the open attempts
    /// that can be repeated elsewhere.
    pub(crate) was_left: Notify,
}

#[derive(Debug)]
struct Known {
    /// How often `current` has changed.
    switches: u64,
    /// The index of the server that new attempts use.
    current: usize,
    /// When the present outage began.
    failing_since: Option<Instant>,
    /// Whether any attempt has ended in another way than by showing a wrong address or certificate.
    is_address_plausible: bool,
    /// One entry for each server, in the order of `Servers::bases`.
    marks: Vec<Mark>,
}

/// What is known of one server.
#[derive(Debug, Clone, Copy, Default)]
struct Mark {
    /// When and how the server last failed. A success clears this.
    failed: Option<(Instant, Fault)>,
    /// When the server last responded in any way.
    heard: Option<Instant>,
    /// Whether its present run of failures has been logged.
    is_logged: bool,
    /// Whether it has responded since a connection to it last broke. If so, `excuses_reset` puts
    /// the next quick break down to a stale pooled connection, and does not blame the server.
    has_served: bool,
    /// Its node id, once fetched.
    node: Option<u64>,
}

/// How a server failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// No connection to it could be made.
    Absent,
    /// It answered that it cannot serve, its answer was not Leasehold's, or the connection broke.
    Unable,
    /// It timed out.
    Silent,
}

/// The server that was chosen for one attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Choice {
    /// `Known::switches` at the time of the choice. If that count has risen since, another call has
    /// already switched servers, and this attempt's failure must not cause a second switch.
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

    /// Dates the start of an outage back to `since`, unless an outage is already under way. The
    /// time that it took to notice the failure then counts as part of the outage.
    pub(crate) fn fails_since(&self, since: Instant) {
        self.known.lock().failing_since.get_or_insert(since);
    }

    /// Makes `winner` the current server, because it has answered while `first` was silent. If the
    /// two differ, `first` counts as timed out.
    pub(crate) fn switch_to(&self, first: Choice, winner: Choice) {
        let mut known = self.known.lock();
        if winner.server != first.server {
            known.marks[first.server].failed = Some((Instant::now(), Fault::Silent));
        }
        known.choose(winner.server);
    }

    /// Whether any attempt has ended in another way than by showing a wrong address or certificate.
    /// A timeout is enough, because a request that waits for a lock gets no response although it
    /// has reached Leasehold.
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

    /// Whether a broken connection may just be a pooled one that a proxy closed while it was idle,
    /// so that the server need not be blamed. That is true only once after each response.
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

    /// Ends the outage, because the service has shown that it works, if only by refusing a request.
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

    /// The other servers that seem frozen.
    pub(crate) fn frozen_besides(&self, choice: Choice) -> Vec<Choice> {
        let mut others = self.besides(choice);
        others.retain(|other| self.known.lock().marks[other.server].seems_frozen());
        others
    }

    pub(crate) fn watch(&self, choice: Choice) -> &LeaderWatch {
        &self.watches[choice.server]
    }

    /// The mutex to hold while probing the server.
    pub(crate) fn probe_lock(&self, choice: Choice) -> &tokio::sync::Mutex<()> {
        &self.probe_locks[choice.server]
    }

    /// Handles a hint from the server `choice`: switches to the server with the node id `leader`,
    /// if that server is known and has not just failed.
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

    /// Stores each server's node id, and then follows the hint to `leader`. An entry of `nodes` is
    /// `None` if that server did not tell its id.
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
    /// The server to use after `server` has failed. It prefers those that do not seem frozen, and
    /// among them the one whose last failure is longest ago.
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

    /// Whether the whole service may just be slow: a server has timed out during this outage, and
    /// every server seems frozen or is unreachable. Servers that seem frozen are then tried again,
    /// or all attempts would go to an unreachable one.
    ///
    /// A server that timed out before this outage, while others still served, does not make this
    /// true. It is probably frozen, and calls to it would end with an unknown outcome.
    fn has_only_slow_ones(&self) -> bool {
        let Some(since) = self.failing_since else { return false };
        let has_timed_out = self.marks.iter().any(|mark| mark.is_silent_since(since));
        has_timed_out && !self.marks.iter().any(Mark::may_respond)
    }

    /// Switches to the server unless it has failed recently.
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

/// Splits a comma-separated list of addresses, and turns each into a URL where that is unambiguous.
#[must_use]
pub fn addresses(list: &str) -> Vec<String> {
    // A URL with a password is refused later, by an error that hides everything before the `@`.
    // Splitting at a comma in the password would let a part of the password into that error.
    if list.contains('@') {
        return vec![url(list.trim())];
    }
    list.split(',').map(str::trim).filter(|one| !one.is_empty()).map(url).collect()
}

/// Accepts two forms that people paste: a local `HOST:PORT` as a node prints it, and the
/// dashboard's address from a browser, from which it removes `/ui` and the rest.
fn url(typed: &str) -> String {
    let Some((scheme, rest)) = typed.split_once("://") else {
        // Assume `http://` only for this machine. To another machine, plain HTTP could expose the
        // credential.
        let address = typed.parse::<SocketAddr>();
        let local_port = typed.strip_prefix("localhost:").and_then(|it| it.parse::<u16>().ok());
        let is_local = address.is_ok_and(|it| it.ip().is_loopback()) || local_port.is_some();
        return if is_local { format!("http://{typed}") } else { typed.to_owned() };
    };
    let scheme = scheme.to_ascii_lowercase();
    let path = rest.split(['?', '#']).next().unwrap_or(rest);
    let of_page = path.rsplit_once('/').and_then(|(folder, page)| {
        // `/ui/NAME` counts as a page of the dashboard only if it has a query or a fragment.
        // Without one, it may be the path under which a gateway serves a node, such as `/ui/prod`.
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
    // The connector would silently use port 80 in place of a port that is not a valid number.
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
