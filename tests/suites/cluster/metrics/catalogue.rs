//! Which series exist: those of the manual, those of earlier releases, and none for a name.

use super::{RESOURCES, await_role, parse, scrape, text};
use crate::nodes;
use crate::policies::await_ready;
use leasehold_harness::{Server, ask, eventually, guest, json, leasehold_bin, repository, with};
use std::collections::{BTreeMap, BTreeSet};

/// The type of each family, and the values of each of its labels.
type Families<'a> = BTreeMap<&'a str, (&'a str, BTreeMap<&'a str, BTreeSet<&'a str>>)>;

/// The manual's tables. A label without values may have any.
fn documented(manual: &str) -> Families<'_> {
    fn words(list: &str) -> BTreeSet<&str> {
        list.split([',', ' ', '`']).filter(|word| !word.is_empty()).collect()
    }
    let (mut families, mut codes) = (Families::new(), BTreeSet::new());
    for row in manual.lines().filter(|line| line.starts_with("| `")) {
        match row.trim_matches('|').split('|').map(str::trim).collect::<Vec<_>>()[..] {
            [name, kind, labels, _] => {
                let labels = labels.split_terminator("; ").map(|label| {
                    let (label, values) = label.split_once(':').unwrap_or((label, ""));
                    (label.trim_matches('`'), words(values))
                });
                families.insert(name.trim_matches('`'), (kind, labels.collect()));
            }
            [names, _, _] => codes.extend(words(names)),
            _ => panic!("neither a family nor a code: {row}"),
        }
    }
    families.get_mut("leasehold_attention").expect("a row").1.insert("code", codes);
    families
}

fn exported(page: &str) -> Families<'_> {
    let families = page.split("# TYPE ").skip(1).map(|block| {
        let mut lines = block.lines().filter(|line| !line.starts_with('#'));
        let (name, kind) = lines.next().and_then(|line| line.split_once(' ')).expect("a type");
        let lists = lines.filter_map(|line| Some(line.split_once('{')?.1.rsplit_once('}')?.0));
        let mut labels = BTreeMap::<_, BTreeSet<_>>::new();
        for (label, value) in lists.flat_map(|it| it.split(',')).flat_map(|it| it.split_once('=')) {
            labels.entry(label).or_default().insert(value.trim_matches('"'));
        }
        labels.remove("le");
        (name, (kind, labels))
    });
    families.collect()
}

fn read(path: &str) -> String {
    std::fs::read_to_string(repository().join(path)).expect("readable")
}

#[test]
fn a_leader_exports_what_the_manual_lists_and_all_that_was_released() {
    let cluster = nodes().flag("--memory-max-bytes", 1 << 30).start(3);
    cluster.hand_over(Some(1));
    let mut client = cluster.client(cluster.leader());
    client.upload("gate", &guest("required-metadata")).ok();
    await_ready(&mut client, "gate", 3);
    client.enforce("gate", "gate", "shut/**", json!({"keys": ["secret"]}));
    client.acquire(&ask("r", "a", 600_000)).token();
    client.acquire(&ask("r", "b", 600_000)).problem(409, "held");
    await_role(&mut client, true);
    eventually("both members have answered", || {
        scrape(&mut client).keys().filter(|it| it.contains("member_answered")).count() == 2
    });
    let page = text(&mut client, "/metrics") + &text(&mut client, RESOURCES);

    let manual = read("docs/metrics.md");
    let (documented, mut exported) = (documented(&manual), exported(&page));
    // An open node has none of these. The tests of access read them.
    let of_access =
        |name: &str| name.starts_with("leasehold_access_") || name.starts_with("leasehold_tls_");
    for (name, listed) in documented.into_iter().filter(|(name, _)| !of_access(name)) {
        let mut found = exported.remove(name).unwrap_or_else(|| panic!("{name} is not exported"));
        for (label, values) in &mut found.1 {
            if listed.1.get(label).is_some_and(BTreeSet::is_empty) {
                values.clear();
            }
        }
        assert_eq!(found, listed, "{name}");
    }
    assert!(exported.is_empty(), "not in the manual: {exported:?}");

    let series = parse(&page);
    for line in read("tests/suites/cluster/metrics/released.txt").lines().skip(1) {
        let (pattern, values) = line.split_once(' ').unwrap_or((line, ""));
        for released in values.split(' ').map(|value| pattern.replace('*', value)) {
            assert!(series.contains_key(&released), "{released} is gone");
        }
    }
}

#[test]
fn an_idle_node_has_few_series_and_ten_thousand_names_add_none() {
    let server = Server::builder(leasehold_bin()).start();
    let mut client = server.client();
    await_role(&mut client, true);
    let idle = scrape(&mut client).len();
    assert!(idle <= 650, "{idle} series");

    // Each has its own domain, resource and client.
    let acquire =
        |n| with(ask(&format!("d{n}/r"), &format!("c{n}"), 600_000), json!({"op": "acquire"}));
    let operations: Vec<_> = (0..10_016).map(acquire).collect();
    let (first, rest) = operations.split_at(16);
    client.batch(first);
    let before = scrape(&mut client);
    assert!(before.len() <= idle + 550, "{} series", before.len());
    for chunk in rest.chunks(250) {
        client.batch(chunk);
    }
    let after = scrape(&mut client);
    assert_eq!(after.keys().find(|series| !before.contains_key(*series)), None);
    assert_eq!(
        after[r#"leasehold_domain_operations_total{domain="other",outcome="ok"}"#],
        10_000.0
    );
}

#[test]
fn names_that_begin_with_an_id_leave_other_domains_their_figures() {
    let server = Server::builder(leasehold_bin()).start();
    let mut client = server.client();
    let acquire = |n| with(ask(&format!("d{n}/r"), "job", 600_000), json!({"op": "acquire"}));
    client.batch(&(0..200).map(acquire).collect::<Vec<_>>());
    let served = |domain: &str| {
        format!(r#"leasehold_domain_operations_total{{domain="{domain}",outcome="ok"}}"#)
    };

    client.acquire(&ask("payments/1", "job", 600_000)).ok();
    assert_eq!(scrape(&mut client).get(&served("payments")), Some(&1.0));

    // Only its settings tell this one from the ids.
    let headers = [("If-None-Match", "*")];
    let answer = client.call("PUT", "/v1/domains?domain=d999", &headers, br#"{"share":2}"#);
    assert!(answer.status < 300, "{answer}");
    let mut acquires = 201;
    eventually("the configured domain has a label", || {
        acquires += 1;
        client.acquire(&ask(&format!("d999/{acquires}"), "job", 600_000)).ok();
        scrape(&mut client).contains_key(&served("d999"))
    });

    let series = scrape(&mut client);
    let labels = series.keys().filter(|it| it.starts_with("leasehold_domain_acquire_seconds_sum"));
    assert_eq!(labels.count(), 17);
    assert_eq!(series[&served("payments")], 1.0);
    let figures = client.get("/v1/performance").ok();
    assert_eq!(figures["acquire"]["total"]["count"], acquires);
    let rows = figures["domains"].as_array().expect("a list");
    for domain in ["payments", "d999"] {
        assert!(rows.iter().any(|row| row["domain"] == domain), "{domain}");
    }
}
