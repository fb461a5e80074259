use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

fn entry(tag: u32) -> KeyState {
    KeyState {
        value: Bytes::from(tag.to_string()),
        create_revision: 1,
        mod_revision: i64::from(tag),
    }
}

fn key(number: u16) -> Bytes {
    Bytes::from(format!("/k/{number:05}"))
}

/// All structural invariants plus equality with the twin.
fn check(snapshot: &Snapshot, model: &BTreeMap<Bytes, KeyState>) {
    assert!(
        snapshot
            .pages
            .iter()
            .all(|page| !page.is_empty() && page.len() <= PAGE_ENTRIES_MAX)
    );
    assert_eq!(snapshot.len(), model.len());
    assert!(snapshot.iter().eq(model.iter()));
}

proptest! {
    #[test]
    fn the_differing_keys_are_those_of_a_full_comparison(
        begin in proptest::collection::vec(0u16..900, 0..900),
        steps in proptest::collection::vec((0u16..900, proptest::option::of(0u32..2)), 0..40),
    ) {
        let before = Snapshot::from_entries(1, begin.iter().map(|number| (key(*number), entry(0))).collect());
        let mut after = before.clone();
        for (number, tag) in steps {
            match tag {
                Some(tag) => after.insert(key(number), entry(tag)),
                None => after.remove(&key(number)),
            };
        }
        let expected: Vec<Bytes> = (0..900).map(key).filter(|key| before.get(key) != after.get(key)).collect();
        prop_assert!(before.differing_keys(&after).into_iter().eq(&expected));
        prop_assert!(after.differing_keys(&before).into_iter().eq(&expected));
    }

    #[test]
    fn behaves_like_a_btreemap_and_never_changes_a_clone(
        begin in proptest::collection::vec(0u16..400, 0..300),
        steps in proptest::collection::vec((0u16..400, proptest::bool::weighted(0.55)), 0..600),
        probes in proptest::collection::vec(0u16..410, 1..8),
    ) {
        let mut model: BTreeMap<Bytes, KeyState> = begin.iter().map(|n| (key(*n), entry(u32::from(*n)))).collect();
        let mut snapshot = Snapshot::from_entries(1, begin.iter().map(|n| (key(*n), entry(u32::from(*n)))).collect());
        check(&snapshot, &model);
        let mut kept = Vec::new();
        for (number, (name, put)) in steps.iter().enumerate() {
            if number % 97 == 0 {
                kept.push((snapshot.clone(), model.clone()));
            }
            let tag = u32::try_from(number).unwrap() + 1000;
            if *put {
                prop_assert_eq!(snapshot.insert(key(*name), entry(tag)), model.insert(key(*name), entry(tag)));
            } else {
                prop_assert_eq!(snapshot.remove(&key(*name)), model.remove(&key(*name)));
            }
        }
        check(&snapshot, &model);
        for (old, old_twin) in &kept {
            check(old, old_twin);
        }
        for probe in probes {
            prop_assert_eq!(snapshot.get(&key(probe)), model.get(&key(probe)));
            prop_assert!(snapshot.iter_from(&key(probe)).eq(model.range(key(probe)..)));
            let prefix = key(probe).slice(..6);
            prop_assert!(snapshot.prefix(&prefix).eq(model.iter().filter(|(name, _)| name.starts_with(&prefix))));
        }
    }
}

#[test]
fn the_last_of_several_entries_counts() {
    let snapshot = Snapshot::from_entries(
        7,
        vec![(key(2), entry(1)), (key(1), entry(2)), (key(2), entry(3))],
    );
    assert_eq!(snapshot.revision(), 7);
    assert_eq!(snapshot.len(), 2);
    assert_eq!(snapshot.get(&key(2)), Some(&entry(3)));
}

#[test]
fn mass_deletes_shorten_the_spine() {
    let mut snapshot = Snapshot::from_entries(1, (0..6400).map(|n| (key(n), entry(1))).collect());
    for number in (0..6400).filter(|n| n % 64 != 0) {
        snapshot.remove(&key(number));
    }
    assert_eq!(snapshot.len(), 100);
    assert!(
        snapshot.pages.len() <= 10,
        "{} pages for 100 keys",
        snapshot.pages.len()
    );
}
