//! Ten thousand keys of which a thousand change every second, and a confd that keeps a file of them all.
//!
//! Of twenty changes one brings a key that was never there, one takes away the oldest, and the others are new values: a
//! registry while services are deployed. [`crate::soak`] lets it go on for as long as somebody has patience.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use prost::Message;
use store_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};

use super::compaction::{self, COMPACT};
use super::kept::{Kept, Whose};
use super::{Case, CaseError, Figures, PUT, Run};
use crate::contender::{Contender, ask_once};
use crate::cores::Mode;
use crate::lines::Lines;
use crate::sample::{Meter, Sample};
use crate::wire::Heard;

/// Keys there are at any time, but for one.
const KEYS: u64 = 10_000;

/// Changes per second of the case.
const CHANGES_PER_SECOND: u32 = 1_000;

/// One of so many changes brings a key, and one takes one away.
const TURNOVER: u64 = 20;

/// Calls under way while the first keys are put.
const LOADING_CALLS: u64 = 100;

/// Longest wait for the first file, and for the last one.
const FILE_WAIT_MAX: Duration = Duration::from_secs(60);

const DELETE: &str = "/etcdserverpb.KV/DeleteRange";

/// Everything that changes in one file, with the quiet periods that confd has by itself.
const RESOURCE: &str = "keys = [\"/churn\"]\nreload_cmd = \"true\"\n";
const TEMPLATE: &str = "{{range gets \"/churn/*\"}}{{base .Key}} {{.Value}}\n{{end}}";

/// What it costs.
pub(crate) const CHURN: Case = Case {
    name: "churn",
    about: "1,000 changes per second of 10,000 keys, all in one file of `muster confd`; change sent to file that has it, \
            the row names the store below, CPU and memory are confd's (a share of a core: 100 µs each are 10 %)",
    modes: &[Mode::Free],
    contenders: &[Contender::Etcd, Contender::Muster],
    members: 1,
    figures: Figures::Named,
    run: |run| run_case(run, Whose::Muster),
};

/// What it costs another.
pub(crate) const CHURN_ORIGINAL: Case = Case {
    name: "churn-original",
    about: "the same, with the same flags, resource and template, by the confd that --confd names",
    run: |run| run_case(run, Whose::Original),
    ..CHURN
};

fn run_case(run: &Run<'_>, whose: Whose) -> Result<Sample, CaseError> {
    let mut churn = Churn::start(run, whose)?;
    let mut meter = Meter::of_part(churn.kept.process(), run.server);
    churn.run_for(run.settings.warm_up(), CHANGES_PER_SECOND, &mut meter)?;
    meter.begin()?;
    churn.run_for(run.settings.measured(), CHANGES_PER_SECOND, &mut meter)?;
    Ok(meter.finish()?)
}

/// The keys, who changes them, and who follows.
pub(crate) struct Churn {
    lines: Lines,
    /// The confd and its file.
    pub(crate) kept: Kept,
    /// Changes sent: each has its number.
    sent: u64,
    /// When those were sent that the file does not have yet, the oldest first, with their numbers.
    waiting: VecDeque<(u64, Instant)>,
    content: String,
}

impl Churn {
    /// Puts the first keys and starts a confd on them.
    pub(crate) fn start(run: &Run<'_>, whose: Whose) -> Result<Churn, CaseError> {
        let mut lines = Lines::connect(&run.addresses(), 1)?;
        for key in 0..KEYS {
            put(&mut lines, key, key);
            if key % LOADING_CALLS == LOADING_CALLS - 1 {
                take(&mut lines, LOADING_CALLS)?;
            }
        }
        let mut churn = Churn {
            lines,
            kept: Kept::start(run, whose, RESOURCE, TEMPLATE)?,
            sent: KEYS,
            waiting: VecDeque::new(),
            content: String::new(),
        };
        churn.waiting.push_back((KEYS - 1, Instant::now()));
        churn.settle()?;
        Ok(churn)
    }

    /// Changes keys at this pace, and counts each change when the file has it.
    pub(crate) fn run_for(
        &mut self,
        duration: Duration,
        changes_per_second: u32,
        meter: &mut Meter,
    ) -> Result<(), CaseError> {
        let (interval, start) = (Duration::from_secs(1) / changes_per_second, Instant::now());
        let (mut due, mut ready, mut heard) = (start, Vec::new(), Vec::new());
        while start.elapsed() < duration {
            let now = Instant::now();
            while now >= due {
                due += interval;
                self.change(now);
            }
            self.lines.flush_all()?;
            // A millisecond: how late a change of the file may be noticed.
            let until_due = due.saturating_duration_since(Instant::now());
            self.lines
                .wait(until_due.min(Duration::from_millis(1)), &mut ready)?;
            heard.clear();
            if !ready.is_empty() {
                self.lines.get(0).receive(&mut heard)?;
            }
            check(&heard)?;
            if self.kept.changed(Duration::ZERO)? {
                self.follow(meter);
            }
        }
        Ok(())
    }

    /// Waits until the file has every change.
    pub(crate) fn settle(&mut self) -> Result<(), CaseError> {
        let deadline = Instant::now() + FILE_WAIT_MAX;
        loop {
            self.follow(&mut Meter::idle());
            let left = deadline.saturating_duration_since(Instant::now());
            if self.waiting.is_empty() {
                return Ok(());
            }
            if left.is_zero() {
                return Err(self.kept.idle("wait for the file to have every change"));
            }
            self.kept.changed(left)?;
        }
    }

    /// What goes on beside changes wherever they do for long: the store forgets its past, somebody edits the template.
    pub(crate) fn keep_house(&mut self, run: &Run<'_>, edition: u64) -> Result<(), CaseError> {
        let request = compaction::compaction(run)?;
        let compacted = ask_once(run.server.address(), COMPACT, &request);
        compacted.ok_or_else(|| CaseError::Unexpected {
            what: "did not compact".to_owned(),
        })?;
        self.kept
            .edit(&format!("{{{{/* edition {edition} */}}}}{TEMPLATE}"))
    }

    fn change(&mut self, now: Instant) {
        let number = self.sent;
        self.sent += 1;
        let turns = number / TURNOVER;
        let oldest = turns - KEYS / TURNOVER;
        match number % TURNOVER {
            // A deletion leaves nothing in the file that could be waited for.
            0 => {
                let request = DeleteRangeRequest {
                    key: key(oldest),
                    ..DeleteRangeRequest::default()
                };
                let message = request.encode_to_vec();
                return self.lines.get(0).call(number, DELETE, &message, false);
            }
            1 => put(&mut self.lines, oldest + KEYS, number),
            // A step that has no divisor in common with the keys: each has its turn.
            _ => put(
                &mut self.lines,
                oldest + 1 + number * 7 % (KEYS - 1),
                number,
            ),
        }
        self.waiting.push_back((number, now));
    }

    /// Counts what the file has by now.
    fn follow(&mut self, meter: &mut Meter) {
        if !self.kept.read(&mut self.content) {
            return;
        }
        let values = self.content.lines().filter_map(|line| {
            let (_, value) = line.rsplit_once(' ')?;
            value.parse::<u64>().ok()
        });
        let Some(newest) = values.max() else {
            return;
        };
        while let Some((_, sent)) = self.waiting.pop_front_if(|(number, _)| *number <= newest) {
            meter.count(sent.elapsed());
        }
    }
}

fn key(number: u64) -> bytes::Bytes {
    format!("/churn/service-{number:08}").into()
}

/// As long as an address, a port and a weight.
fn put(lines: &mut Lines, number: u64, value: u64) {
    let request = PutRequest {
        key: key(number),
        value: format!("{value:032}").into(),
        ..PutRequest::default()
    };
    lines
        .get(0)
        .call(value, PUT, &request.encode_to_vec(), false);
}

/// Sends what is queued and waits for so many answers.
fn take(lines: &mut Lines, mut answers: u64) -> Result<(), CaseError> {
    let (mut ready, mut heard) = (Vec::new(), Vec::new());
    let deadline = Instant::now() + FILE_WAIT_MAX;
    while answers > 0 {
        if Instant::now() > deadline {
            return Err(CaseError::Unexpected {
                what: format!("left {answers} puts unanswered"),
            });
        }
        lines.flush_all()?;
        lines.wait(Duration::from_millis(10), &mut ready)?;
        heard.clear();
        lines.get(0).receive(&mut heard)?;
        check(&heard)?;
        answers = answers.saturating_sub(heard.len() as u64);
    }
    Ok(())
}

/// Every answer must be one.
fn check(heard: &[Heard]) -> Result<(), CaseError> {
    let refused = |said: &&Heard| !matches!(said, Heard::Ended { messages: 1, .. });
    match heard.iter().find(refused) {
        Some(said) => Err(CaseError::Unexpected {
            what: format!("refused a change: {said:?}"),
        }),
        None => Ok(()),
    }
}
