//! Follows `docs/start/three-hosts.md`. A block `sh h2 h3` is run on those hosts, and must print the `text` block after it.

use std::collections::VecDeque;

use end_to_end::host::Host;
use end_to_end::wait;

use crate::guides::script::{document, fences, first_missing, spaced};

struct Step {
    hosts: Vec<String>,
    command: String,
    expected: Vec<String>,
}

pub(crate) struct Page {
    steps: VecDeque<Step>,
    /// Empty until a command has printed one.
    pub(crate) token: String,
}

impl Page {
    pub(crate) fn read(hosts: &[Host]) -> Self {
        let mut text = document("start/three-hosts.md");
        for (number, host) in (1..).zip(hosts) {
            text = text.replace(&format!("10.0.0.{number}"), &host.address.to_string());
        }
        let mut steps = VecDeque::<Step>::new();
        for (info, _, block) in fences(&text) {
            match info.strip_prefix("sh ") {
                Some(hosts) => steps.push_back(Step {
                    hosts: hosts.split(' ').map(str::to_owned).collect(),
                    command: block.trim().to_owned(),
                    expected: Vec::new(),
                }),
                None => steps.back_mut().unwrap().expected = block.lines().map(spaced).collect(),
            }
        }
        let token = String::new();
        Self { steps, token }
    }

    /// Runs the next steps, up to the first whose command contains `text`, and returns that command.
    pub(crate) fn follow_to(&mut self, text: &str, hosts: &mut [Host]) -> String {
        loop {
            let step = self.steps.pop_front().expect(text);
            let command = step.command.replace("TOKEN", &self.token);
            for name in &step.hosts {
                let host = hosts.iter_mut().find(|host| host.name == *name).unwrap();
                self.run(host, &command, &step.expected);
            }
            if command.contains(text) {
                return command;
            }
        }
    }

    fn run(&mut self, host: &mut Host, command: &str, expected: &[String]) {
        let compare = |output: &str| {
            let lines: Vec<_> = output.lines().map(str::to_owned).collect();
            let missing = first_missing(expected, &lines);
            missing.map_or(Ok(()), |line| Err(format!("no `{line}` in\n{output}")))
        };
        if command.starts_with("muster up") {
            host.start(command);
        } else if command.starts_with("muster invite") {
            let output = host.run(command);
            compare(&output).unwrap();
            let mut words = output.split_whitespace();
            let token = words.find(|word| word.starts_with("muster1_"));
            token.unwrap().clone_into(&mut self.token);
        } else if expected.is_empty() {
            host.run(command);
        } else {
            wait::until(command, wait::LONG, || compare(&host.try_run(command)?));
        }
    }
}
