//! Several resources of one service. The service is reloaded once for all files of a pass, and only a rejected file is rolled back.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::tests::{event, fault, loaded, options};
use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];

/// Three files and a service that reads all of them, and refuses all if one has content that it rejects.
struct Shop {
    agent: Machine,
    now: Duration,
    keys: BTreeMap<String, String>,
    revision: i64,
    effects: Vec<Effect>,
    staged: BTreeMap<String, Arc<str>>,
    files: BTreeMap<String, Arc<str>>,
    running: BTreeMap<String, Arc<str>>,
    kept: BTreeMap<ContentHash, Arc<str>>,
    /// Contents that the service rejects.
    poison: BTreeSet<String>,
    reloads: usize,
}

impl Shop {
    /// All three run on `<name>0`.
    fn open() -> Self {
        let mut shop = Self {
            agent: Machine::new(options(), Manifest::default()),
            now: Duration::ZERO,
            keys: BTreeMap::new(),
            revision: 0,
            effects: Vec::new(),
            staged: BTreeMap::new(),
            files: BTreeMap::new(),
            running: BTreeMap::new(),
            kept: BTreeMap::new(),
            poison: BTreeSet::new(),
            reloads: 0,
        };
        let resources = NAMES.map(|name| {
            let resource = loaded(name, &["check", "shared", "verify"]);
            (name.to_owned(), Ok(resource))
        });
        shop.step(Input::Resources(resources.into()));
        shop.write(&[0, 0, 0]);
        shop.finish();
        shop
    }

    fn step(&mut self, input: Input) {
        self.agent.step(self.now, input, &mut self.effects);
    }

    /// One transaction with a value for each.
    fn write(&mut self, values: &[u8; 3]) {
        let before = self.keys.clone();
        for (name, value) in NAMES.iter().zip(values) {
            self.keys
                .insert(format!("/{name}"), format!("{name}{value}"));
        }
        self.revision += 1;
        let event = event(&before, &self.keys, self.revision);
        self.step(Input::Store(event));
    }

    fn wait(&mut self, millis: u64) {
        self.now += Duration::from_millis(millis);
        self.step(Input::Tick);
    }

    fn finish(&mut self) {
        for _ in 0..200 {
            while !self.effects.is_empty() {
                self.perform(0);
            }
            self.wait(100);
        }
    }

    fn perform(&mut self, at: usize) {
        if self.effects.is_empty() {
            return;
        }
        let effect = self.effects.remove(at % self.effects.len());
        let (name, pass, done) = match effect {
            Effect::Render {
                name,
                pass,
                snapshot,
                ..
            } => {
                let key = format!("/{name}");
                let mut reads = ReadSet::default();
                reads.record_key(&key);
                let entry = snapshot.get(key.as_bytes()).unwrap();
                let output = Output {
                    result: Ok(entry.value.as_ref().into()),
                    reads,
                    notes: Vec::new(),
                    waits_for: None,
                };
                (name, pass, Done::Rendered(output))
            }
            Effect::Stage { name, pass, text } => {
                let text = String::from_utf8_lossy(&text).into();
                let same = self.files.get(&name) == Some(&text);
                self.staged.insert(name.clone(), text);
                (name, pass, Done::Staged(Ok(same)))
            }
            Effect::Check { name, pass } => (name, pass, Done::Checked(Ok(()))),
            Effect::Replace { name, pass, .. } => {
                let text = self.staged.remove(&name).unwrap();
                let original = self.files.insert(name.clone(), text).map(|old| {
                    let hash = ContentHash::of(old.as_bytes());
                    self.kept.insert(hash, old);
                    hash
                });
                let notes = Vec::new();
                (
                    name,
                    pass,
                    Done::Replaced(Ok(Replaced {
                        notes,
                        original,
                        is_created: false,
                    })),
                )
            }
            Effect::Reload { name, pass, .. } => {
                self.reloads += 1;
                let mut texts = self.files.values();
                let refused = texts.any(|text| self.poison.contains(&**text));
                let result = match refused {
                    true => Err(fault("refused")),
                    false => Ok(()),
                };
                if !refused {
                    self.running = self.files.clone();
                }
                (name, pass, Done::Reloaded(result))
            }
            Effect::Verify { name, pass } | Effect::VerifyStart { name, pass, .. } => {
                (name, pass, Done::Verified(Ok(())))
            }
            Effect::Restore {
                name,
                pass,
                content,
                ..
            } => {
                let text = self.kept[&content].clone();
                let same = self.files.insert(name.clone(), text.clone()) == Some(text);
                (name, pass, Done::Restored(Ok(same)))
            }
            Effect::SaveCopy { name, content, .. } => {
                // The file may have been replaced by now.
                let text = self.files[&name].clone();
                if ContentHash::of(text.as_bytes()) == content {
                    self.kept.insert(content, text);
                }
                return;
            }
            Effect::Save { .. } | Effect::Discard { .. } => return,
            Effect::Compare { .. }
            | Effect::Probe { .. }
            | Effect::SendServers { .. }
            | Effect::Warn { .. }
            | Effect::AwaitService { .. }
            | Effect::Revive
            | Effect::Start
            | Effect::Withdraw { .. } => {
                panic!("not in this mode")
            }
        };
        self.step(Input::Done { name, pass, done });
    }

    /// Checks that good files are in place, rejected files are not, and the service runs on the current files.
    fn check(&self) {
        for name in NAMES {
            let wanted = &self.keys[&format!("/{name}")];
            let there = &*self.files[name];
            match self.poison.contains(wanted) {
                true => assert_ne!(there, wanted, "{name} has content that the service rejects"),
                false => assert_eq!(there, wanted, "{name} was not rejected"),
            }
        }
        assert_eq!(self.files, self.running);
    }
}

#[test]
fn one_reload_is_for_all_files_of_a_transaction() {
    let mut shop = Shop::open();
    shop.check();
    let before = shop.reloads;
    shop.write(&[1, 1, 1]);
    shop.finish();
    shop.check();
    assert_eq!(shop.reloads - before, 1);
}

#[test]
fn a_reload_takes_as_long_for_each_of_its_files() {
    let mut shop = Shop::open();
    let times = |shop: &Shop| {
        let reports = shop.agent.reports();
        NAMES.map(|name| reports[name].counts.reloads)
    };
    let before = times(&shop);
    shop.write(&[1, 1, 1]);
    let reloading = |effect: &Effect| matches!(effect, Effect::Reload { .. });
    while !shop.effects.iter().any(reloading) {
        match shop.effects.is_empty() {
            true => shop.wait(100),
            false => shop.perform(0),
        }
    }
    shop.wait(300);
    shop.finish();
    for (before, after) in before.iter().zip(times(&shop)) {
        assert_eq!(after.count() - before.count(), 1);
        assert_eq!(after.sum - before.sum, Duration::from_millis(300));
    }
}

#[test]
fn only_the_resource_with_the_rejected_file_is_rolled_back() {
    let mut shop = Shop::open();
    shop.poison.insert("b1".to_owned());
    shop.write(&[1, 1, 1]);
    shop.finish();
    shop.check();
    assert_eq!(shop.agent.reports()["b"].phase, Phase::RolledBack);
    assert_eq!(shop.agent.reports()["a"].phase, Phase::Current);
    // Nothing is tried again without a reason.
    let reloads = shop.reloads;
    shop.finish();
    assert_eq!(shop.reloads, reloads);
    shop.write(&[1, 2, 1]);
    shop.finish();
    shop.check();
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn good_resources_converge_for_any_set_of_rejected_files(
        poison in proptest::collection::btree_set((0usize..3, 1u8..4), 0..4),
        turns in proptest::collection::vec((proptest::array::uniform3(1u8..4), proptest::collection::vec((0usize..5, 0u64..200), 0..30)), 1..4),
    ) {
        let mut shop = Shop::open();
        shop.poison = poison.into_iter().map(|(at, value)| format!("{}{value}", NAMES[at])).collect();
        for (values, steps) in turns {
            shop.write(&values);
            for (at, millis) in steps {
                shop.perform(at);
                shop.wait(millis);
            }
        }
        shop.finish();
        shop.check();
    }
}

/// The old files of the others go back while a new one comes, which the service does not take either.
#[test]
fn a_file_rolled_back_together_with_a_bad_one_is_retried() {
    let mut shop = Shop::open();
    shop.poison = ["b3", "c2"].map(str::to_owned).into();
    // As many steps as bring c's file between the two reloads of the others.
    for (values, steps) in [([2, 1, 1], 10), ([1, 3, 1], 19), ([1, 3, 2], 2)] {
        shop.write(&values);
        for step in 0..steps {
            shop.perform(0);
            shop.wait(match (steps, step) {
                (10, 0) => 50,
                (19, 11) => 7,
                (19, 12) => 93,
                (2, 1) => 100,
                _ => 0,
            });
        }
    }
    shop.finish();
    shop.check();
}
