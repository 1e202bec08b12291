//! Lists and standings, paged and with every filter, agree with a full scan of the naive table.

use crate::naive::Naive;
use leasehold_core::client_position::{ClientPosition, Subject};
use leasehold_core::job::{JobFilter, JobState, JobView};
use leasehold_core::list::{ClientView, LeasesAfter, LockFilter, LocksAfter};
use leasehold_core::outcome::Grant;
use leasehold_core::row::Ticket;
use leasehold_core::search::{LockOrder, LockSearch};
use leasehold_core::view::LockView;
use leasehold_core::{
    Census, ClientId, LeaseId, Limits, LockTable, Owner, Piece, Principal, RequestId, ResourceName,
    Scope, TicketId, Used,
};
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;

const PREFIXES: [&str; 7] = ["", "x", "x/", "d/", "d/x", "default", "\0"];
const DOMAINS: [&str; 6] = ["default", "d", "x", "nobody", "", "d/x"];
const SCOPES: [&str; 4] = ["d/", "x", "d/x x/ y", "a/ d/y z"];
const CLIENTS: [&str; 4] = ["a", "b", "c", "nobody"];

/// Chooses the queries, differently at every revision.
struct Choice(u64);

impl Choice {
    fn of(&mut self, n: usize) -> usize {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % n
    }

    fn maybe<'a>(&mut self, all: &[&'a str]) -> Option<&'a str> {
        all.get(self.of(all.len() * 2)).copied()
    }

    fn scope(&mut self) -> Scope {
        let parts = self.maybe(&SCOPES);
        parts.map(|it| Scope::of(it.split(' ').map(str::to_owned))).unwrap_or_default()
    }

    fn filter(&mut self) -> LockFilter {
        LockFilter {
            scope: self.scope(),
            prefix: self.maybe(&PREFIXES).map(str::to_owned),
            domain: self.maybe(&DOMAINS).map(str::to_owned),
            client: self.maybe(&CLIENTS).map(client),
            election: [true, false].get(self.of(8)).copied(),
            held: self.of(4) == 0,
            contended: self.of(4) == 0,
            awaited: self.of(3) == 0,
            after: None,
        }
    }
}

fn client(text: &str) -> ClientId {
    ClientId::parse(text).expect("legal label")
}

/// The first mismatch in a list or position.
pub(crate) fn difference(table: &LockTable, naive: &Naive) -> Option<String> {
    let mut choice = Choice(table.revision());
    let filter = choice.filter();
    let who = choice.maybe(&CLIENTS).map(client);
    let limit = 1 + choice.of(3);
    locks(table, naive, &filter, limit)
        .or_else(|| leases(table, naive, who.as_ref(), limit))
        .or_else(|| lease_openings(table, limit))
        .or_else(|| clients(table, naive, who.as_ref(), limit))
        .or_else(|| client_position(table, naive, &mut choice))
        .or_else(|| search(table, naive, limit, &mut choice))
        .or_else(|| census(table, naive, limit, &mut choice))
        .or_else(|| job_totals(table, naive, &mut choice))
        .or_else(|| job_lists(table, naive, limit, &mut choice))
}

/// All pages of all lists, for comparing two tables.
pub(crate) fn all(table: &LockTable) -> String {
    let mut said = String::new();
    for who in CLIENTS.map(client).iter().map(Some).chain([None]) {
        for contended in [false, true] {
            let filter = LockFilter { client: who.cloned(), contended, ..LockFilter::default() };
            said += &format!("{:?}\n", table.locks(&filter, 100).items);
        }
        let elections = LockFilter { election: Some(true), ..LockFilter::default() };
        said += &format!("{:?}\n", table.locks(&elections, 100).items);
        said += &format!("{:?}\n", table.leases(who, None, 100).items);
        said += &format!("{:?}\n", table.clients(who, None, 100).items);
    }
    let now_ms = table.at_ms();
    said += &format!("{:?}\n", table.jobs(&JobFilter::default(), now_ms, 100).items);
    said + &format!("{:?} {:?}\n", table.job_counts(now_ms), table.used_in_all())
}

/// Follows the cursors. Only the last page may be short.
fn walk<T, K: Clone>(
    limit: usize,
    mut page: impl FnMut(Option<K>) -> leasehold_core::list::Slice<T, K>,
) -> Result<Vec<Vec<T>>, String> {
    let (mut pages, mut after) = (Vec::new(), None);
    loop {
        let slice = page(after);
        if slice.items.len() > limit || pages.len() > 1_000 {
            return Err(format!("a page of {} after {} pages", slice.items.len(), pages.len()));
        }
        pages.push(slice.items);
        match slice.next {
            Some(next) => after = Some(next),
            None => return Ok(pages),
        }
    }
}

fn unequal<T: PartialEq + Debug>(what: &str, got: &T, want: &T) -> Option<String> {
    (got != want).then(|| format!("{what}\n  table: {got:?}\n  naive: {want:?}"))
}

fn wanted(naive: &Naive, filter: &LockFilter, name: &ResourceName) -> bool {
    let (holders, line) = (naive.holders(name), naive.line(name));
    let text = name.as_str();
    let domain = match text.find('/') {
        None | Some(0) => "default",
        Some(slash) => &text[..slash],
    };
    let of_client = |client: &ClientId| {
        (!filter.awaited && holders.iter().any(|grant| grant.owner.client == *client))
            || line.iter().any(|ticket| ticket.owner.client == *client)
    };
    filter.scope.covers(text)
        && filter.prefix.as_ref().is_none_or(|prefix| text.starts_with(prefix.as_str()))
        && filter.domain.as_ref().is_none_or(|wanted| wanted == domain)
        && filter.client.as_ref().is_none_or(of_client)
        && filter.election.is_none_or(|it| it == holders.first().is_some_and(|it| it.is_elected()))
        && (!filter.held || !holders.is_empty())
        && (!filter.contended || !line.is_empty())
}

fn locks(table: &LockTable, naive: &Naive, filter: &LockFilter, limit: usize) -> Option<String> {
    let asked = format!("locks {filter:?} by {limit}");
    let pages = walk(limit, |after| table.locks(&LockFilter { after, ..filter.clone() }, limit));
    let pages: Vec<Vec<LockView>> = match pages {
        Ok(pages) => pages,
        Err(wrong) => return Some(format!("{asked}: {wrong}")),
    };
    let of_grants = naive.grants().iter().map(|grant| &grant.resource);
    let names = of_grants.chain(naive.tickets().iter().map(|ticket| &ticket.resource));
    let want: BTreeSet<ResourceName> =
        names.filter(|name| wanted(naive, filter, name)).cloned().collect();
    let name = |view: &LockView| view.resource.clone();
    let listed: Vec<ResourceName> = pages.iter().flatten().map(name).collect();
    let sorted: BTreeSet<ResourceName> = listed.iter().cloned().collect();
    let twice = listed.len() != sorted.len();
    let has_spare_page = pages.len() != want.len().div_ceil(limit).max(1);
    let by_name = filter.client.is_some() || listed.iter().eq(&want);
    if twice || has_spare_page || !by_name || sorted != want {
        return Some(format!("{asked}\n  table: {pages:?}\n  naive: {want:?}"));
    }
    pages.iter().flatten().find_map(|view| lock(naive, view))
}

fn search(table: &LockTable, naive: &Naive, limit: usize, choice: &mut Choice) -> Option<String> {
    use LockOrder::{Name, Newest, Oldest, Waiters, Waiting};
    let filter = if choice.of(2) == 0 { choice.filter() } else { LockFilter::default() };
    let text = choice.maybe(&["X", "/", "d/", "nothing"]).unwrap_or_default();
    let (order, entries) =
        ([Name, Waiters, Waiting, Oldest, Newest][choice.of(5)], 1 + choice.of(4));
    let pages = walk(limit, |after| {
        let mut search = LockSearch::new(filter.clone(), text, order, after, limit);
        if let Some(alternative) = search.alternative().filter(|_| choice.of(2) == 0) {
            search = alternative;
        }
        (0..100_000).find_map(|_| search.step(table, entries)).expect("a search ends")
    });
    let of_grants = naive.grants().iter().map(|grant| &grant.resource);
    let names = of_grants.chain(naive.tickets().iter().map(|ticket| &ticket.resource));
    let found = names.filter(|name| name.as_str().to_lowercase().contains(&text.to_lowercase()));
    let mut want = Vec::from_iter(BTreeSet::from_iter(found.cloned()));
    want.retain(|name| wanted(naive, &filter, name));
    want.sort_by_cached_key(|name| {
        let tokens = naive.holders(name).into_iter().map(|grant| i128::from(grant.token.0));
        match order {
            Name => 0,
            Waiters => -(naive.line(name).len() as i128),
            Waiting => {
                naive.line(name).iter().map(|it| i128::from(it.id.0)).min().unwrap_or(i128::MAX)
            }
            Oldest => tokens.min().unwrap_or(i128::MAX),
            Newest => -tokens.max().unwrap_or(0),
        }
    });
    let got =
        pages.map(|all| (all.len(), all.concat().into_iter().map(|it| it.resource).collect()));
    let want = Ok((want.len().div_ceil(limit).max(1), want));
    unequal(&format!("search {text:?} in {filter:?}, {order:?} by {limit}"), &got, &want)
}

fn census(table: &LockTable, naive: &Naive, limit: usize, choice: &mut Choice) -> Option<String> {
    let filter = LockFilter { client: None, ..choice.filter() };
    let census = Census::take(table, &filter, usize::MAX).expect("it has no bound");
    let grants = || naive.grants().iter().filter(|it| wanted(naive, &filter, &it.resource));
    let tickets = naive.tickets().iter().filter(|it| wanted(naive, &filter, &it.resource));
    let held = grants().map(|it| (it.lease, &it.owner));
    let items: Vec<_> = held.chain(tickets.map(|it| (it.lease, &it.owner))).collect();

    let mut tokens: Vec<_> = grants().map(|grant| grant.token).collect();
    tokens.sort_by(|a, b| b.cmp(a));
    let got = walk(limit, |before| census.newest_grants(table, before, limit, |_| true));
    let got_tokens = got.map(|pages| pages.concat().iter().map(|it| it.token).collect());

    let team = naive.leases().map(|(_, owner, _)| owner.principal.clone()).nth(choice.of(3));
    let team = BTreeSet::from_iter(team);
    let opened =
        naive.leases().filter(|(_, owner, single)| !single && team.contains(&owner.principal));
    let leases = opened.map(|(id, ..)| id).chain(items.iter().map(|(id, _)| *id));
    let leases = Vec::from_iter(BTreeSet::from_iter(leases));
    let got = walk(1, |after| census.next_lease(table, &team, after));
    let got_leases = got.map(|pages| pages.concat().iter().map(|it| it.id).collect());

    let names = |owner: &Owner| (owner.client.clone(), owner.principal.clone());
    let owners = Vec::from_iter(BTreeSet::from_iter(items.iter().map(|(_, owner)| names(owner))));
    let got = walk(1, |after| census.next_client(table, after));
    let got_owners = got.map(|pages| pages.concat().iter().map(|it| names(&it.owner)).collect());

    let (got, want) = ((got_tokens, got_leases, got_owners), (Ok(tokens), Ok(leases), Ok(owners)));
    unequal(&format!("census of {filter:?} by {limit}"), &got, &want)
}

/// The jobs themselves, and what they take of the service's bounds.
fn job_totals(table: &LockTable, naive: &Naive, choice: &mut Choice) -> Option<String> {
    let jobs = naive.jobs();
    let counts = table.counts();
    let held = naive.grants().len() + naive.tickets().len();
    let runs = jobs.iter().map(|job| job.runs.len()).sum::<usize>();
    let want_counts = (jobs.len(), runs, naive.used(None).grants as usize - held);
    let principal = Principal::parse(["dev", "ops"][choice.of(2)]).expect("legal principal");
    let got_used = [table.used_in_all(), table.used_by_principal(&principal)];
    let want_used = [naive.used(None), naive.used(Some(&principal))];
    let of_jobs = |used: Used| (used.grants, used.jobs);
    let quiet_max = choice.of(4) as u64;
    let needs_sweep = table.needs_sweep(table.at_ms(), quiet_max);
    unequal("jobs", &table.all_jobs().map(|job| (**job).clone()).collect(), &jobs)
        .or_else(|| {
            unequal("job totals", &(counts.jobs, counts.runs, counts.blocking_jobs), &want_counts)
        })
        .or_else(|| unequal("quotas", &got_used.map(of_jobs), &want_used.map(of_jobs)))
        .or_else(|| unequal("needs a sweep", &needs_sweep, &naive.needs_sweep(quiet_max)))
}

fn job_lists(
    table: &LockTable,
    naive: &Naive,
    limit: usize,
    choice: &mut Choice,
) -> Option<String> {
    let now_ms = table.at_ms().saturating_sub(500) + 50 * choice.of(30) as u64;
    let since_ms = now_ms.saturating_sub(50 * choice.of(40) as u64);
    let filter = JobFilter {
        scope: choice.scope(),
        prefix: choice.maybe(&PREFIXES).unwrap_or_default().to_owned(),
        state: JobState::ALL.get(choice.of(15)).copied(),
        after: None,
    };
    let rows = |views: Vec<JobView>| {
        Vec::from_iter(views.into_iter().map(|view| (view.state, view.job.resource.clone())))
    };

    let mut all = naive.job_states(now_ms);
    let want_counts = JobState::ALL.map(|state| all.iter().filter(|it| it.0 == state).count());
    all.retain(|(_, name)| filter.scope.covers(name.as_str()));
    let mut want_troubled = naive.troubled_jobs(now_ms, since_ms);
    want_troubled.retain(|(_, name)| filter.scope.covers(name.as_str()));
    want_troubled.truncate(limit);
    let got_troubled = rows(table.troubled_jobs(&filter.scope, now_ms, since_ms, limit));

    all.retain(|(state, name)| {
        filter.state.is_none_or(|only| only == *state) && name.as_str().starts_with(&filter.prefix)
    });
    let want_pages = Ok((all.len().div_ceil(limit).max(1), all));
    let pages =
        walk(limit, |after| table.jobs(&JobFilter { after, ..filter.clone() }, now_ms, limit));
    let got_pages = pages.map(|pages| (pages.len(), rows(pages.concat())));

    let got = (got_pages, table.job_counts(now_ms), got_troubled);
    let want = (want_pages, want_counts, want_troubled);
    (got != want).then(|| {
        let asked = format!("{filter:?} by {limit} at {now_ms}, failed since {since_ms}");
        format!("pages, counts and troubled jobs of {asked}\n  table: {got:?}\n  naive: {want:?}")
    })
}

fn lock(naive: &Naive, view: &LockView) -> Option<String> {
    let holders = naive.holders(&view.resource);
    let shown: Vec<Arc<Grant>> = holders.iter().take(8).map(|grant| (*grant).clone()).collect();
    let counts = (view.holders_total, view.queue_length);
    unequal("holders of a listed lock", &view.holders, &shown).or_else(|| {
        let want = (holders.len(), naive.line(&view.resource).len());
        unequal("counts of a listed lock", &counts, &want)
    })
}

fn leases(
    table: &LockTable,
    naive: &Naive,
    who: Option<&ClientId>,
    limit: usize,
) -> Option<String> {
    let pages = match walk(limit, |after| table.leases(who, after, limit)) {
        Ok(pages) => pages,
        Err(wrong) => return Some(format!("leases of {who:?}: {wrong}")),
    };
    let got: Vec<LeaseId> = pages.into_iter().flatten().map(|lease| lease.id).collect();
    let Some(who) = who else {
        let want = naive.leases().map(|(id, ..)| id).collect();
        return unequal("leases", &got, &want);
    };
    let all = || naive.leases().filter(|(_, owner, _)| owner.client == *who);
    let many = all().filter(|(.., single)| !single).map(|(id, ..)| id);
    let single = |lease| all().any(|(id, _, single)| id == lease && single);
    let mut waiting: Vec<(TicketId, LeaseId)> =
        naive.tickets().iter().map(|ticket| (ticket.id, ticket.lease)).collect();
    waiting.sort_unstable();
    let mut held: Vec<_> = naive.grants().iter().map(|grant| (grant.token, grant.lease)).collect();
    held.sort_unstable();
    let for_one = waiting.into_iter().map(|(_, id)| id).chain(held.into_iter().map(|(_, id)| id));
    let want = many.chain(for_one.filter(|id| single(*id))).collect();
    unequal(&format!("leases of {who}"), &got, &want)
}

fn lease_openings(table: &LockTable, limit: usize) -> Option<String> {
    table.clients(None, None, 100).items.iter().find_map(|ClientView { owner, .. }| {
        let page = table.leases(Some(&owner.client), None, limit).items;
        let own = page.iter().filter(|lease| lease.owner == *owner);
        let want: Vec<_> = own.map(|lease| (lease.id, lease.opened_at_ms)).collect();
        unequal("lease openings", &table.lease_openings(owner, limit).collect(), &want)
    })
}

fn clients(
    table: &LockTable,
    naive: &Naive,
    who: Option<&ClientId>,
    limit: usize,
) -> Option<String> {
    let pages = match walk(limit, |after: Option<Owner>| table.clients(who, after.as_ref(), limit))
    {
        Ok(pages) => pages,
        Err(wrong) => return Some(format!("clients {who:?}: {wrong}")),
    };
    let got: Vec<_> = pages
        .into_iter()
        .flatten()
        .map(|view| {
            (
                view.owner.client.clone(),
                view.owner.principal.clone(),
                view.leases,
                view.grants,
                view.tickets,
            )
        })
        .collect();
    let owners: BTreeSet<_> = naive
        .leases()
        .map(|(_, owner, _)| (owner.client.clone(), owner.principal.clone()))
        .collect();
    let total = owners.len();
    let counted = owners.into_iter().filter(|(client, _)| who.is_none_or(|who| client == who));
    let want = counted.map(|(client, principal)| {
        let is = |owner: &Owner| owner.client == client && owner.principal == principal;
        let leases = naive.leases().filter(|(_, owner, _)| is(owner)).count() as u32;
        let grants = naive.grants().iter().filter(|grant| is(&grant.owner)).count() as u32;
        let tickets = naive.tickets().iter().filter(|ticket| is(&ticket.owner)).count() as u32;
        (client, principal, leases, grants, tickets)
    });
    unequal("clients", &got, &want.collect())
        .or_else(|| unequal("all clients", &table.clients_total(), &total))
}

fn client_position(table: &LockTable, naive: &Naive, choice: &mut Choice) -> Option<String> {
    let names = ["x", "y", "d/x", "d/y", "z", "x/1"];
    let resource = ResourceName::parse(names[choice.of(names.len())]).expect("legal name");
    let request = format!("r{}", choice.of(7));
    let subject = Subject {
        client: choice.maybe(&CLIENTS).map(client),
        request: choice.maybe(&[&request]).map(|text| RequestId::parse(text).expect("legal id")),
    };
    let got = table.client_position(&resource, &subject);
    let is = |owner: &Owner, request: &Option<RequestId>| {
        subject.client.as_ref().is_none_or(|client| owner.client == *client)
            && subject.request.as_ref().is_none_or(|id| request.as_ref() == Some(id))
    };
    let line = naive.line(&resource);
    let holders = naive.holders(&resource);
    let mine = holders.iter().copied().filter(|grant| is(&grant.owner, &grant.request_id));
    let mine: Vec<Arc<Grant>> = mine.cloned().collect();
    let place = line.iter().position(|ticket| is(&ticket.owner, &ticket.request_id));
    let place = place.filter(|_| mine.is_empty() || !both_named(&subject));
    let asked = format!("{subject:?} at {resource}");
    // One of several owners with that label and the same request id is found.
    if both_named(&subject) {
        return by_request(&got, &mine, place.map(|at| line[at]), &asked);
    }
    let before: Vec<Arc<Ticket>> =
        line[..place.unwrap_or(line.len())].iter().map(|t| Arc::new((*t).clone())).collect();
    let shown = before.iter().take(8).cloned().collect();
    let mine: Vec<Arc<Grant>> = mine.into_iter().take(8).collect();
    unequal(&format!("grants of {asked}"), &got.grants, &mine)
        .or_else(|| unequal("place", &got.ticket.as_deref(), &place.map(|at| line[at])))
        .or_else(|| unequal("ahead", &got.ahead, &shown))
        .or_else(|| unequal("ahead in all", &got.ahead_total, &before.len()))
        .or_else(|| unequal("holders in all", &got.holders_total, &holders.len()))
        .or_else(|| (!got.complete).then(|| "not complete".to_owned()))
        .or_else(|| bounds(&got, table.limits(), naive, line.len()))
        .or_else(|| cycle(&got, naive, &resource))
}

fn both_named(subject: &Subject) -> bool {
    subject.client.is_some() && subject.request.is_some()
}

fn by_request(
    got: &ClientPosition,
    mine: &[Arc<Grant>],
    place: Option<&Ticket>,
    asked: &str,
) -> Option<String> {
    let found = got.grants.iter().all(|grant| mine.contains(grant))
        && (got.ticket.is_none() || !got.grants.is_empty() || !mine.is_empty() || place.is_some());
    let nothing = got.grants.is_empty() && got.ticket.is_none();
    let wrong = !found || nothing != (mine.is_empty() && place.is_none());
    wrong.then(|| format!("{asked}\n  table: {got:?}\n  naive: {mine:?} {place:?}"))
}

fn bounds(got: &ClientPosition, limits: &Limits, naive: &Naive, in_line: usize) -> Option<String> {
    let [line, own, tickets, grants] = got.bounds;
    let of_owner = |owner: &Arc<Owner>| {
        naive.tickets().iter().filter(|ticket| ticket.owner == *owner).count() as u64
    };
    let all = naive.tickets().len();
    let used = [line.used, own.used, tickets.used, grants.used];
    let want = [
        in_line as u64,
        got.owner.as_ref().map_or(0, of_owner),
        all as u64,
        naive.used(None).grants,
    ];
    unequal("bounds used", &used, &want)
        .or_else(|| unequal("bound of tickets", &tickets.max, &limits.tickets_max))
}

fn cycle(got: &ClientPosition, naive: &Naive, resource: &ResourceName) -> Option<String> {
    let Some(owner) = got.owner.as_ref().filter(|_| got.grants.is_empty()) else {
        return got.cycle.as_ref().map(|cycle| format!("a cycle of whoever holds: {cycle:?}"));
    };
    let holds = naive.grants().iter().filter(|grant| grant.owner == *owner);
    let own: BTreeSet<LeaseId> = holds.map(|grant| grant.lease).collect();
    let wait = got.ticket.as_deref().cloned().unwrap_or_else(|| unborn(owner, resource));
    let want = naive.cycle(&wait, own).map(|cycle| cycle.len());
    unequal("cycle", &got.cycle.as_ref().map(Vec::len), &want)
}

/// A hypothetical exclusive wait.
fn unborn(owner: &Arc<Owner>, resource: &ResourceName) -> Ticket {
    Ticket {
        approval: Default::default(),
        called: false,
        id: TicketId(u64::MAX),
        resource: resource.clone(),
        owner: owner.clone(),
        lease: LeaseId(u128::MAX),
        mode: leasehold_core::command::Mode::Exclusive,
        priority: 0,
        overtaken: 0,
        attached: true,
        attachment: 1,
        request_id: None,
        asked_at_ms: 0,
        claim_ms: None,
        keep_place: false,
        behalf: None,
        address: None,
        metadata: None,
        ttl_cap_ms: None,
        permits: None,
        policies: None,
    }
}

#[test]
fn a_cursor_of_the_other_list_begins_anew_and_a_free_lock_has_no_story() {
    let table = LockTable::new(Limits::default());
    let after = Piece::parse("sg7").map(LocksAfter::Piece);
    assert!(table.locks(&LockFilter { after, ..LockFilter::default() }, 10).items.is_empty());
    let after = Some(LeasesAfter::Lease(LeaseId(1)));
    assert!(table.leases(Some(&client("a")), after, 10).items.is_empty());
    let name = ResourceName::parse("r").expect("legal name");
    let nothing =
        table.client_position(&name, &Subject { client: Some(client("a")), request: None });
    assert!(nothing.complete && nothing.refusal.is_none() && nothing.full().is_none());
}

#[test]
fn the_domain_without_a_name_is_picked_out_from_between_the_others() {
    let mut table = LockTable::new(Limits::default());
    let names = [
        "/",
        "/a",
        "a",
        "a!",
        "a/",
        "a/b",
        "a/b/c",
        "a0",
        "a0/b",
        "b",
        "default",
        "default/",
        "default/x",
        "default0",
        "é/ü",
        "é",
        "~/~",
        "~0",
        "~",
    ];
    for (at, name) in names.into_iter().enumerate() {
        let text = format!("acquire {name} by=a lease={:x} ttl=1000", at + 1);
        let command = crate::line::parse(&text, 1, table.limits());
        table.apply(leasehold_core::Header { term: 1, at_ms: 1 }, &[command]);
    }
    assert_eq!(table.counts().grants, names.len());
    assert_eq!(Vec::from_iter(table.domains_in_use(9)), ["a", "a0", "default", "~", "é"]);
    assert_eq!(Vec::from_iter(table.domains_in_use(2)), ["a", "default"]);
    for domain in ["default", "a", "a0", "é", "~", "b", "none"] {
        let name = |text: &&str| ResourceName::parse(text).expect("legal name");
        let want: BTreeSet<ResourceName> =
            names.iter().map(name).filter(|name| name.domain() == domain).collect();
        for limit in 1..4 {
            let filter = LockFilter { domain: Some(domain.to_owned()), ..LockFilter::default() };
            let pages =
                walk(limit, |after| table.locks(&LockFilter { after, ..filter.clone() }, limit));
            let listed = pages.expect("a list that ends").into_iter().flatten();
            let listed: Vec<ResourceName> = listed.map(|view| view.resource).collect();
            assert!(listed.iter().eq(&want), "{domain} by {limit}: {listed:?}");
        }
    }
}

#[test]
fn a_page_over_very_many_foreign_domains_ends_early_and_the_list_does_not() {
    let mut table = LockTable::new(Limits::default());
    for n in 0..3_000u32 {
        let text = format!("acquire d{n:04}/x by=a lease={:x} ttl=1000", n + 1);
        let command = crate::line::parse(&text, 1, table.limits());
        table.apply(leasehold_core::Header { term: 1, at_ms: 1 }, &[command]);
    }
    let last = crate::line::parse("acquire last by=a lease=ffff ttl=1000", 1, table.limits());
    table.apply(leasehold_core::Header { term: 1, at_ms: 1 }, &[last]);
    let filter = LockFilter { domain: Some("default".to_owned()), ..LockFilter::default() };
    let pages = walk(10, |after| table.locks(&LockFilter { after, ..filter.clone() }, 10));
    let pages = pages.expect("a list that ends");
    assert!((2..100).contains(&pages.len()), "{} pages", pages.len());
    assert_eq!(pages.iter().flatten().count(), 1);
}

fn after(lines: &[&str]) -> LockTable {
    let mut table = LockTable::new(Limits::default());
    for text in lines {
        let command = crate::line::parse(text, 1, table.limits());
        table.apply(leasehold_core::Header { term: 1, at_ms: 0 }, &[command]);
    }
    table
}

#[test]
fn a_census_gives_up_at_too_many_locks_holders_or_waiters() {
    for lines in [
        ["acquire x by=a lease=1", "acquire y by=b lease=2"],
        ["acquire x by=a lease=1 shared", "acquire x by=b lease=2 shared"],
        ["acquire x by=a lease=1", "acquire x by=b lease=2 wait"],
    ] {
        let is_taken = |max| Census::take(&after(&lines), &LockFilter::default(), max).is_some();
        assert_eq!([1, 2].map(is_taken), [false, true], "{lines:?}");
    }
}

#[test]
fn a_lock_that_a_client_holds_throughout_is_listed_once_while_its_other_items_change() {
    let before = [
        "open a by=a ttl=5000",
        "acquire x by=a on=a shared",
        "acquire x by=a lease=1 shared",
        "acquire y by=a lease=2",
        "acquire z by=a lease=3",
    ];
    let filter = LockFilter { client: Some(client("a")), ..LockFilter::default() };
    let first = after(&before).locks(&filter, 1);
    let filter = LockFilter { after: first.next, ..filter };
    for change in ["end a by=a", "acquire z by=a lease=4 wait"] {
        let changed = after(&[&before[..], &[change]].concat());
        assert_ne!(changed.counts(), after(&before).counts(), "{change}");
        let rest = changed.locks(&filter, 9).items;
        let names = first.items.iter().chain(&rest).map(|view| view.resource.as_str());
        assert_eq!(Vec::from_iter(names), ["x", "y", "z"], "{change}");
    }
}

#[test]
fn the_cursor_of_a_full_page_names_no_grant_outside_of_the_scope() {
    let table =
        after(&["acquire d/x by=a lease=1", "acquire y by=a lease=2", "acquire d/z by=a lease=3"]);
    let scope = Scope::of(["d/".to_owned()]);
    let filter = LockFilter { scope, client: Some(client("a")), ..LockFilter::default() };
    assert_eq!(table.locks(&filter, 1).next, Piece::parse("sg1").map(LocksAfter::Piece));
}

#[test]
fn a_page_of_holders_starts_below_the_given_token() {
    let (table, x) =
        (after(&["acquire x by=a lease=1"]), ResourceName::parse("x").expect("legal name"));
    let below = |token| table.newest_grants_on(&x, Some(leasehold_core::Token(token)), 9, |_| true);
    assert_eq!([1, 2].map(|token| below(token).items.len()), [0, 1]);
}

#[test]
fn a_position_shows_a_cycle_through_a_lease_that_holds_and_none_through_one_that_waits() {
    let y = ResourceName::parse("y").expect("legal name");
    for (first, wanted) in [("acquire z by=c lease=1", Some(2)), ("acquire x by=c lease=1", None)] {
        let table = after(&[
            first,
            "open a by=a ttl=5000",
            "open b by=b ttl=5000",
            "acquire x by=a on=a wait",
            "acquire y by=b on=b",
            "acquire x by=b on=b wait",
        ]);
        let position =
            table.client_position(&y, &Subject { client: Some(client("a")), request: None });
        assert_eq!(position.cycle.map(|cycle| cycle.len()), wanted, "{first}");
    }
}

#[test]
fn a_wait_is_not_behind_itself() {
    let table = after(&[
        "open a by=a ttl=5000",
        "open b by=b ttl=5000",
        "acquire x by=d lease=1 shared",
        "acquire y by=c lease=2",
        "acquire x by=a on=a wait",
        "acquire y by=a on=a wait",
        "acquire y by=b on=b wait",
        "acquire x by=b on=b shared prio=1",
    ]);
    let x = ResourceName::parse("x").expect("legal name");
    let position = table.client_position(&x, &Subject { client: Some(client("a")), request: None });
    assert_eq!((position.holders_total, position.cycle), (2, None));
}

#[test]
fn a_search_by_request_is_complete_whether_it_finds_one_or_not() {
    let (table, x) =
        (after(&["acquire x by=a lease=1 req=r1"]), ResourceName::parse("x").expect("legal name"));
    for (request, grants) in [("r1", 1), ("r2", 0)] {
        let subject =
            Subject { client: Some(client("a")), request: RequestId::parse(request).ok() };
        let position = table.client_position(&x, &subject);
        assert_eq!((position.grants.len(), position.complete), (grants, true));
    }
}
