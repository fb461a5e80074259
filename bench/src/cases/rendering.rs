//! From a put to the changed file: a confd on top of a store.

use std::time::{Duration, Instant};

use prost::Message;
use store_proto::etcdserverpb::PutRequest;

use super::kept::{Kept, Whose};
use super::{Case, CaseError, Figures, PUT, Run};
use crate::contender::Contender;
use crate::cores::Mode;
use crate::lines::Lines;
use crate::sample::{Meter, Sample};
use crate::wire::Heard;

/// Longest wait for a file to follow its key.
const FILE_WAIT_MAX: Duration = Duration::from_secs(10);

/// Keys that the file is rendered from; the first one changes.
const KEYS: u64 = 10;

/// The keys, the first one's value in the first line. Whoever knows quiet periods waits for nothing.
const RESOURCE: &str = "keys = [\"/bench\"]\nquiet_min = \"0s\"\nquiet_max = \"0s\"\n";
const TEMPLATE: &str =
    "{{getv \"/bench/0\"}}\n{{range gets \"/bench/*\"}}{{base .Key}} {{.Value}}\n{{end}}";

/// One file of ten keys, nothing to check or reload: the way itself.
pub(crate) const KEY_TO_FILE: Case = Case {
    name: "key-to-file",
    about: "put sent to file replaced by `muster confd`, one at a time, quiet period 0; \
            the row names the store below, CPU and memory are confd's",
    modes: &[Mode::Free],
    contenders: &[Contender::Etcd, Contender::Muster],
    members: 1,
    figures: Figures::All,
    run: |run| run_case(run, Whose::Muster),
};

/// The same by another.
pub(crate) const KEY_TO_FILE_ORIGINAL: Case = Case {
    name: "key-to-file-original",
    about: "the same, with the same flags, resource and template, by the confd that --confd names; it syncs nothing to disk",
    figures: Figures::Named,
    run: |run| run_case(run, Whose::Original),
    ..KEY_TO_FILE
};

fn run_case(run: &Run<'_>, whose: Whose) -> Result<Sample, CaseError> {
    let mut rendering = Rendering {
        lines: Lines::connect(&run.addresses(), 1)?,
        number: 0,
        value_bytes: run.settings.value_bytes,
    };
    for key in (0..KEYS).rev() {
        rendering.put(key)?;
        rendering.answer()?;
    }
    let kept = Kept::start(run, whose, RESOURCE, TEMPLATE)?;
    rendering.wait(&kept)?;
    let mut meter = Meter::of_part(kept.process(), run.server);
    rendering.run_for(run.settings.warm_up(), &kept, &mut meter)?;
    meter.begin()?;
    rendering.run_for(run.settings.measured(), &kept, &mut meter)?;
    Ok(meter.finish()?)
}

struct Rendering {
    lines: Lines,
    /// The value that was put last.
    number: u64,
    value_bytes: usize,
}

impl Rendering {
    fn run_for(
        &mut self,
        duration: Duration,
        kept: &Kept,
        meter: &mut Meter,
    ) -> Result<(), CaseError> {
        let start = Instant::now();
        while start.elapsed() < duration {
            let sent = Instant::now();
            self.put(0)?;
            self.wait(kept)?;
            meter.count(sent.elapsed());
            self.answer()?;
        }
        Ok(())
    }

    /// Sends a put of this key with the next value.
    fn put(&mut self, key: u64) -> Result<(), CaseError> {
        self.number += 1;
        let request = PutRequest {
            key: format!("/bench/{key}").into(),
            value: self.value().into(),
            ..PutRequest::default()
        };
        self.lines
            .get(0)
            .call(self.number, PUT, &request.encode_to_vec(), false);
        self.lines.flush(0)?;
        Ok(())
    }

    fn value(&self) -> String {
        format!("{:0width$}", self.number, width = self.value_bytes)
    }

    /// Waits until the file holds the value put last.
    fn wait(&self, kept: &Kept) -> Result<(), CaseError> {
        let deadline = Instant::now() + FILE_WAIT_MAX;
        let expected = format!("{}\n", self.value());
        let mut content = String::new();
        loop {
            if kept.read(&mut content) && content.starts_with(&expected) {
                return Ok(());
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(kept.idle("wait for the file to follow its key"));
            }
            kept.changed(left)?;
        }
    }

    /// Takes the put's answer, which may well have come before the file.
    fn answer(&mut self) -> Result<(), CaseError> {
        let (mut ready, mut heard) = (Vec::new(), Vec::new());
        let deadline = Instant::now() + FILE_WAIT_MAX;
        while Instant::now() < deadline {
            self.lines.wait(FILE_WAIT_MAX, &mut ready)?;
            self.lines.get(0).receive(&mut heard)?;
            self.lines.flush(0)?;
            if heard.iter().any(|said| {
                *said
                    == Heard::Ended {
                        tag: self.number,
                        messages: 1,
                    }
            }) {
                return Ok(());
            }
        }
        Err(CaseError::Unexpected {
            what: "did not answer a put".to_owned(),
        })
    }
}
