//! Several resources of one service. The service is reloaded once for all files of a pass, and only a rejected file is rolled back.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::tests::{event, fault, loaded, options};
use super::*;

const NAMES: [&str; 3] = ["a", "b", "c"];
const FAILS_CHECK: u8 = 99;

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
    /// `a` and `b` are valid only with the same number, like a certificate and its key.
    has_pair: bool,
    /// Each file has a service of its own.
    is_separate: bool,
    is_stopped: bool,
    has_full_disk: bool,
    reloads: usize,
}

impl Shop {
    /// All three run on `<name>0`.
    fn open() -> Self {
        Self::with(&NAMES, &["check", "shared", "verify"])
    }

    fn with(names: &[&str], words: &[&str]) -> Self {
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
            has_pair: false,
            is_separate: false,
            is_stopped: false,
            has_full_disk: false,
            reloads: 0,
        };
        let resources = names.iter();
        let resources = resources.map(|name| ((*name).to_owned(), Ok(loaded(name, words))));
        shop.step(Input::Resources(resources.collect()));
        shop.put(names.iter().map(|name| (*name, 0)));
        shop.finish();
        shop
    }

    fn step(&mut self, input: Input) {
        self.agent.step(self.now, input, &mut self.effects);
    }

    /// One transaction with a value for each.
    fn write(&mut self, values: &[u8; 3]) {
        self.put(NAMES.into_iter().zip(*values));
    }

    fn put<'a>(&mut self, values: impl IntoIterator<Item = (&'a str, u8)>) {
        let before = self.keys.clone();
        for (name, value) in values {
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
        self.run(200);
    }

    /// Performs all steps for this many tenths of a second.
    fn run(&mut self, tenths: usize) {
        for _ in 0..tenths {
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
            Effect::Stage { name, pass, .. } if self.has_full_disk => {
                let full = fault("full").with_kind(FaultKind::NoSpace);
                (name, pass, Done::Staged(Err(full)))
            }
            Effect::Stage { name, pass, text } => {
                let text = String::from_utf8_lossy(&text).into();
                let same = self.files.get(&name) == Some(&text);
                self.staged.insert(name.clone(), text);
                (name, pass, Done::Staged(Ok(same)))
            }
            Effect::Check { name, pass } => {
                let is_valid = *self.staged[&name] != format!("{name}{FAILS_CHECK}");
                let result = is_valid.then_some(()).ok_or_else(|| fault("invalid"));
                (name, pass, Done::Checked(result))
            }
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
                let result = self.reload(&name);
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

    fn reload(&mut self, name: &str) -> Result<(), Fault> {
        self.reloads += 1;
        if self.is_stopped {
            return Err(fault("stopped"));
        }
        let mut read = self.files.clone();
        read.retain(|file, _| !self.is_separate || file == name);
        let mut texts = read.values();
        if let Some(text) = texts.find(|text| self.poison.contains(&***text)) {
            return Err(fault(&format!("refused {text}")));
        }
        if self.has_pair && self.files["a"][1..] != self.files["b"][1..] {
            return Err(fault("refused"));
        }
        self.running.extend(read);
        Ok(())
    }

    /// Checks that good files are in place, rejected files are not, and the service runs on the current files.
    fn check(&self) {
        for name in self.files.keys() {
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

#[test]
fn files_that_are_valid_only_together_may_change_one_after_the_other() {
    let mut shop = Shop::open();
    shop.has_pair = true;
    shop.write(&[1, 0, 0]);
    shop.finish();
    assert_eq!(&*shop.running["a"], "a0");
    shop.write(&[1, 1, 0]);
    shop.finish();
    shop.check();
}

#[test]
fn a_pair_is_tried_together_when_a_rejected_half_returns_after_a_failed_check() {
    let mut shop = Shop::open();
    shop.has_pair = true;
    for values in [
        [1, 0, 0],
        [FAILS_CHECK, 0, 0],
        [FAILS_CHECK, 1, 0],
        [1, 1, 0],
    ] {
        shop.write(&values);
        shop.finish();
    }
    shop.finish();
    shop.check();
}

#[test]
fn older_errors_of_other_files_do_not_block_a_pair() {
    let mut shop = Shop::with(&["a", "b", "c", "d", "e"], &["check", "shared"]);
    shop.has_pair = true;
    shop.poison = ["c1", "d1", "e1"].map(str::to_owned).into();
    for name in ["d", "c", "e", "b", "a"] {
        shop.put([(name, 1)]);
        shop.finish();
    }
    shop.check();
    for name in ["c", "d", "e"] {
        let report = format!("{:?}", shop.agent.reports()[name]);
        assert!(report.contains(&format!("refused {name}1")), "{report}");
    }
}

#[test]
fn a_setting_that_is_corrected_while_the_service_is_stopped_applies_at_its_start() {
    let mut shop = Shop::open();
    shop.poison.insert("a1".to_owned());
    for (values, is_stopped) in [([1, 0, 0], false), ([1, 1, 0], false), ([2, 1, 0], true)] {
        shop.is_stopped = is_stopped;
        shop.write(&values);
        shop.finish();
    }
    shop.is_stopped = false;
    shop.finish();
    shop.finish();
    shop.check();
}

#[test]
fn one_bad_file_among_150_is_found_in_halves() {
    let names: Vec<String> = (0..150).map(|number| format!("f{number}-")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut shop = Shop::with(&names, &["shared"]);
    shop.poison.insert("f77-1".to_owned());
    shop.reloads = 0;
    shop.put(names.iter().map(|name| (*name, 1)));
    shop.finish();
    shop.check();
    assert!(shop.reloads <= 20, "{} reloads", shop.reloads);
}

#[test]
fn a_file_is_written_within_a_second_after_its_disk_has_space_again() {
    let mut shop = Shop::open();
    shop.has_full_disk = true;
    shop.write(&[1, 0, 0]);
    shop.finish();
    shop.finish();
    shop.has_full_disk = false;
    shop.run(10);
    shop.check();
}

/// All files are for nginx, and each has its own reload.
#[test]
fn two_programs_that_count_as_one_each_get_their_files() {
    let mut shop = Shop::with(&NAMES, &["nginx", "reload"]);
    shop.is_separate = true;
    shop.poison.insert("b1".to_owned());
    for values in [[1, 1, 1], [2, 1, 1], [2, 2, 3]] {
        shop.write(&values);
        shop.finish();
        shop.check();
    }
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
