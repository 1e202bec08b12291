//! The rules of the catalog, and its stored format.

use super::stored::CHUNK_BYTES;
use super::testing::{Store, author, refused};
use super::*;
use leasehold_wire::api::{BindingMode, PolicyAbout, SetBinding};
use serde_json::json;

type Test = Result<(), Refusal>;

fn with_policy() -> Store {
    let mut store = Store::default();
    assert_eq!(store.upload("p", b"abc"), Ok(1));
    store
}

fn chunks(store: &Store) -> usize {
    store.0.entries.keys().filter(|key| key.starts_with(WASM)).count()
}

#[test]
fn the_stored_format_is_pinned() -> Test {
    let mut store = Store::default();
    let help = json!({"key": "k", "kind": "int", "required": false, "default": 1, "help": "h"});
    let about = json!({"name": "n", "version": "v", "summary": "s", "settings": [help]});
    let about = serde_json::from_value(about).expect("a description");
    store.apply(|c| c.upload("p", b"abc", &about, &author()))?;
    store.bind("b", json!({"settings": {"a": true, "b": -1, "c": "x", "d": ["y"]}}))?;
    store.bind("b", json!({"mode": "off", "on_failure": "open", "order": 7, "on_renew": true}))?;
    store.bind("b", json!({"mode": "enforce", "on_failure": "shed", "role": "admission"}))?;
    store.bind("gone", json!({}))?;
    store.apply(|c| c.unbind("gone", &author()))?;
    let lines = store
        .0
        .entries
        .iter()
        .map(|(key, value)| format!("{key} {}\n", String::from_utf8_lossy(value)));
    assert_eq!(lines.collect::<String>(), include_str!("golden.txt"));
    assert_eq!(CHUNK_BYTES, 131_072);
    Catalog::read(1, &store.0.entries).readable()
}

#[test]
fn equal_bytes_keep_their_version_and_are_stored_once() -> Test {
    let mut store = Store::default();
    let bytes: Vec<u8> = (0..11 * CHUNK_BYTES + 1).map(|n| (n % 251) as u8).collect();
    store.upload("p", &bytes)?;
    let again = store.0.upload("p", &bytes, &PolicyAbout::default(), &author())?;
    assert!(again.value.version == 1 && again.commit.is_empty());
    store.upload("q", &bytes)?;
    assert_eq!(chunks(&store), 12);
    store.apply(|c| c.delete_version("p", 1))?;
    assert!(store.0.chunks(store.0.stored_version("q", None)?).concat() == bytes);
    store.apply(|c| c.delete_version("q", 1))?;
    assert_eq!((chunks(&store), store.0.policies().len()), (0, 0));
    Ok(())
}

#[test]
fn an_interrupted_upload_is_invisible_and_goes_on_or_is_removed_by_another() -> Test {
    let bytes = vec![7; CHUNK_BYTES + 1];
    let mut store = with_policy();
    let first = store.0.upload("q", &bytes, &PolicyAbout::default(), &author())?.prepare.remove(0);
    store.write(first.clone());
    refused(store.0.policy("q"), 404, "`q`");
    store.bind("b", json!({}))?;
    assert_eq!(store.0.upload("q", &bytes, &PolicyAbout::default(), &author())?.prepare.len(), 1);
    store.upload("other", b"other")?;
    assert_eq!(chunks(&store), 2);
    store.write(first);
    store.upload("q", &bytes)?;
    assert_eq!((chunks(&store), store.0.file("q", 1)?), (4, bytes));
    Ok(())
}

#[test]
fn numbers_are_never_used_twice() -> Test {
    let mut store = with_policy();
    store.upload("p", b"two")?;
    store.apply(|c| c.delete_version("p", 2))?;
    assert_eq!(store.upload("p", b"two")?, 3);
    store.apply(|c| c.delete_version("p", 3))?;
    store.apply(|c| c.delete_version("p", 1))?;
    assert_eq!(store.upload("p", b"abc")?, 4);
    for revision in 1..4 {
        assert_eq!(store.bind("b", json!({}))?.current.revision, revision);
        store.apply(|c| c.unbind("b", &author()))?;
    }
    let key = |n: u64| format!("{BINDING}{n:064}");
    let retired = (0..2000).fold(Retired::default(), |all, n| all.with(&key(n), n % 700 + 1));
    assert!((0..2000).all(|n| retired.last(&key(n)) > n % 700));
    assert!(super::json(&retired).len() < CHUNK_BYTES / 2);
    Ok(())
}

#[test]
fn a_binding_starts_in_shadow_with_the_newest_version_and_keeps_its_mode() -> Test {
    let mut store = with_policy();
    store.upload("p", b"two")?;
    let first = store.bind("b", json!({}))?.current;
    assert_eq!((first.version, first.mode), (2, BindingMode::Shadow));
    store.bind("b", json!({"mode": "enforce"}))?;
    assert_eq!(store.bind("b", json!({}))?.current.mode, BindingMode::Enforce);
    refused(store.bind("b", json!({"version": 9})), 404, "no version 9: it has 1, 2");
    refused(store.bind("b", json!({"policy": "q"})), 404, "`q`");
    refused(store.bind("b", json!({"settings": {"k": "x".repeat(5000)}})), 400, "4096");
    refused(store.bind("a/b", json!({})), 400, "`a/b`");
    refused(store.upload("P", b"abc"), 400, "`P`");
    refused(store.0.unbind("c", &author()), 404, "`c`");
    Ok(())
}

#[test]
fn a_rollback_is_one_write_and_reaches_the_kept_revisions() -> Test {
    let mut store = with_policy();
    store.bind("b", json!({}))?;
    refused(store.0.rollback("b", None, &author()), 409, "no earlier revision");
    for order in 2..=12 {
        store.bind("b", json!({"order": order, "settings": {"k": "x".repeat(4000)}}))?;
    }
    let kept = store.bind("b", json!({"mode": "enforce"}))?.earlier;
    refused(store.0.rollback("b", Some(3), &author()), 404, "it has 13, 12,");
    for (asked, target) in [(None, &kept[0]), (Some(4), &kept[8])] {
        let Change { value, prepare, commit } = store.0.rollback("b", asked, &author())?;
        assert_eq!((value.current.revision, prepare.len(), commit.len()), (14, 0, 1));
        assert_eq!(SetBinding::from(value.current), target.clone().into());
    }
    Ok(())
}

#[test]
fn a_cut_list_of_the_bindings_of_a_version_says_so() -> Test {
    let mut store = with_policy();
    for index in 0..10 {
        store.bind(&format!("b{index}"), json!({}))?;
    }
    refused(store.0.delete_version("p", 1), 409, "`b7` and 2 more");
    Ok(())
}

#[test]
fn a_version_in_use_cannot_be_deleted() -> Test {
    let mut store = with_policy();
    for mode in BindingMode::WORDS {
        store.bind("b", json!({"mode": mode}))?;
        refused(store.0.delete_version("p", 1), 409, "in use by `b`");
    }
    store.upload("p", b"two")?;
    assert_eq!(store.0.policy_version("p", Some(1))?.bindings, ["b"]);
    store.bind("b", json!({}))?;
    store.apply(|c| c.delete_version("p", 1))?;
    refused(store.0.rollback("b", None, &author()), 409, "the policy `p`, which was deleted");
    Ok(())
}

#[test]
fn at_most_sixteen_bindings_of_a_mode_match_a_resource() -> Test {
    let mut store = with_policy();
    let enforced = |pattern: &str| json!({"pattern": pattern, "mode": "enforce"});
    for n in 0..60 {
        store.bind(&format!("team{n}"), enforced(&format!("team{n}/**")))?;
    }
    for n in 0..12 {
        store.bind(&format!("all{n}"), enforced("**"))?;
    }
    for name in ["a", "b", "c", "d", "e"] {
        store.bind(name, enforced(&format!("{name}/**")))?;
    }
    for (name, pattern) in [("x", "**"), ("y", "*/n"), ("z", "a/*"), ("z", "a/n"), ("w", "a/m")] {
        store.bind(name, enforced(pattern))?;
    }
    store.bind("last", json!({"pattern": "**/n"}))?;
    let refusal = refused(store.bind("last", enforced("**/n")), 409, "`all9`, `x`, `y`, `z`");
    assert_eq!(refusal.max, Some(16));
    store.bind("z", json!({"mode": "off"}))?;
    store.bind("last", enforced("**/n"))?;
    refused(store.0.rollback("z", None, &author()), 409, "the limit is 16");
    Ok(())
}

#[test]
fn each_tier_has_its_limits() -> Test {
    for (size, policies, versions, bindings) in [(1, 256, 32, 1024), ((1 << 20) + 1, 8, 16, 32)] {
        let mut store = Store::default();
        let about = |bytes| PolicyAbout { summary: "x".repeat(bytes), ..PolicyAbout::default() };
        refused(store.0.upload("p", b"abc", &about(12_000), &author()), 422, "11264");
        for n in 0..versions {
            store.apply(|c| c.upload("p", &vec![n; size], &about(3_000), &author()))?;
            store.bind(&format!("b{n}"), json!({"pattern": format!("a/{n}")}))?;
        }
        let bytes = vec![99; size];
        assert_eq!(
            refused(store.upload("p", &bytes), 409, "versions of the policy `p`").max,
            Some(versions.into())
        );
        for n in 1..policies {
            store.upload(&format!("p{n}"), &bytes)?;
        }
        assert_eq!(refused(store.upload("q", &bytes), 409, "policies").max, Some(policies));
        for n in 0..bindings {
            store.bind(&format!("b{n}"), json!({"pattern": format!("a/{n}")}))?;
        }
        assert_eq!(refused(store.bind("c", json!({})), 409, "bindings").max, Some(bindings));
        store.bind("b0", json!({"pattern": "**"}))?;
    }
    Ok(())
}

#[test]
fn each_tier_has_its_own_bytes() -> Test {
    let large = (1 << 20) + 1;
    for (size, other_size, max) in [(1, large, 64 << 20), (large, 1, 256 << 20)] {
        let mut store = Store::default();
        store.upload("p", &vec![0; size])?;
        let mut policy = StoredPolicy::clone(&store.0.policies["p"]);
        policy.versions[0].bytes = max - size;
        store.write(set("policy/p", &policy));
        store.upload("q", &vec![1; size])?;
        store.upload("r", &vec![1; size])?;
        store.upload("r", &vec![2; other_size])?;
        assert_eq!(refused(store.upload("r", &vec![2; size]), 409, "bytes").max, Some(max as u64));
    }
    Ok(())
}

#[test]
fn an_unreadable_policy_stops_changes_that_would_delete_its_bytes() -> Test {
    let mut store = with_policy();
    store.write(set("another-kind/x", &1));
    store.upload("q", b"two")?;
    store.write(set("policy/p", &1));
    refused(store.upload("q", b"three"), 503, "`policy/p`");
    Ok(())
}

#[test]
fn a_pipeline_never_runs_out_of_versions_and_can_roll_back_to_each_kept_revision() {
    let mut store = Store::default();
    for version in 1..=40 {
        assert_eq!(store.upload("p", version.to_string().as_bytes()), Ok(version));
        let binding = if version == 1 { "pinned" } else { "b" };
        store.bind(binding, json!({"policy": "p"})).expect("it is bound");
    }
    let kept: Vec<_> = store.0.versions().map(|(_, it)| it.version).collect();
    assert_eq!(kept, [1].into_iter().chain(30..=40).collect::<Vec<_>>());
    assert_eq!(store.0.entries.keys().filter(|key| key.starts_with(WASM)).count(), kept.len());
    assert_eq!(store.upload("p", b"2"), Ok(41), "a number is not given out again");
}

fn ranked(rank: Rank) -> Author {
    Author { rank, ..author() }
}

impl Store {
    fn bind_as(&mut self, rank: Rank) -> Test {
        self.apply(|c| c.bind("b", SetBinding::new("a/**", "p"), &ranked(rank))).map(drop)
    }

    /// Returns the rank that the binding `b` has afterwards.
    fn roll_back_as(&mut self, rank: Rank, revision: u64) -> Result<Rank, Refusal> {
        let binding = self.apply(|c| c.rollback("b", Some(revision), &ranked(rank)))?;
        assert_eq!(binding.current.rank, Some(self.0.rank("b")));
        Ok(self.0.rank("b"))
    }
}

#[test]
fn a_rollback_restores_the_rank_but_none_above_its_authors() -> Test {
    let mut store = with_policy();
    [Rank::Team, Rank::Operator, Rank::Admin].into_iter().try_for_each(|it| store.bind_as(it))?;
    refused(store.roll_back_as(Rank::Operator, 1), 403, "an admin");
    for (author, revision, rank) in [
        (Rank::Admin, 1, Rank::Team),
        (Rank::Team, 3, Rank::Team),
        (Rank::Operator, 3, Rank::Operator),
        (Rank::Operator, 1, Rank::Team),
        (Rank::Admin, 2, Rank::Operator),
        (Rank::Admin, 3, Rank::Admin),
    ] {
        assert_eq!(store.roll_back_as(author, revision)?, rank, "{author} to {revision}");
    }
    Ok(())
}

#[test]
fn a_revision_without_a_rank_keeps_the_present_one() -> Test {
    let mut store = with_policy();
    store.bind_as(Rank::Team)?;
    store.bind_as(Rank::Team)?;
    let mut of_earlier_release = store.0.binding("b")?.clone();
    of_earlier_release.current.rank = None;
    of_earlier_release.earlier[0].rank = None;
    store.write(set("binding/b", &of_earlier_release));
    assert_eq!(store.roll_back_as(Rank::Admin, 1)?, Rank::Team);

    store.write(set("binding/b", &of_earlier_release));
    store.bind_as(Rank::Operator)?;
    assert_eq!(store.roll_back_as(Rank::Admin, 1)?, Rank::Operator);
    assert_eq!(store.roll_back_as(Rank::Admin, 2)?, Rank::Team, "it was current, so it is known");
    Ok(())
}

#[test]
fn a_binding_owns_all_its_revisions_and_none_of_a_deleted_namesake() -> Test {
    let mut store = with_policy();
    let foreign = |store: &Store, name: &str| -> Vec<u64> {
        (1..30).filter(|revision| store.0.is_of_namesake(name, *revision)).collect()
    };
    store.bind("b", json!({}))?;
    store.bind("b", json!({}))?;
    store.apply(|c| c.unbind("b", &author()))?;
    assert!(foreign(&store, "b").is_empty(), "no other binding has the name yet");
    for _ in 0..12 {
        store.bind("b", json!({}))?;
        store.bind("old", json!({}))?;
        assert_eq!((foreign(&store, "b"), foreign(&store, "old")), (vec![1, 2], vec![]));
    }

    // So many names are deleted that the oldest are forgotten.
    let many = (0..600).fold(store.0.retired.clone(), |all, n| all.with(&n.to_string(), 20));
    store.write(set(RETIRED, &many));
    store.bind("new", json!({}))?;
    assert_eq!((foreign(&store, "new").len(), foreign(&store, "old").len()), (20, 0));
    Ok(())
}
