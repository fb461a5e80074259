//! [pure] Explains the answer for a DNS name.
//! Lists each step from the name to its records, up to the first step that fails.

use std::fmt::Write as _;
use std::net::Ipv4Addr;

use catalog::record::State;
use catalog::text::plural;
use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use crate::lookup::Question;
use crate::table::{Member, Table};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// A line for each step.
    pub text: String,
    /// Whether there are records.
    pub answers: bool,
}

impl Table {
    /// Explains a name. A single label gets the first domain appended.
    #[must_use]
    pub fn explain(&self, name: &Name) -> Explanation {
        let mut text = String::new();
        let domains = &self.settings.domains;
        let mut name = name.clone();
        if !domains.iter().any(|domain| domain.zone_of(&name))
            && let Some(first) = domains.first().filter(|_| name.iter().len() == 1)
        {
            name = name.append_domain(first).unwrap_or_default();
        }
        name.set_fqdn(true);
        let mut answers = false;
        let kinds = [
            RecordType::A,
            RecordType::AAAA,
            RecordType::SRV,
            RecordType::TXT,
            RecordType::PTR,
        ];
        let mut answer_lines = String::new();
        let mut code = None;
        for kind in kinds {
            let question = Question {
                name: &name,
                kind,
                server: Ipv4Addr::LOCALHOST.into(),
                records_max: usize::MAX,
            };
            // The seed does not matter: the lines are sorted below.
            let answer = self.answer(question, &mut SmallRng::seed_from_u64(0));
            let Some(answer) = answer else { continue };
            code = Some(answer.code);
            answers |= !answer.answers.is_empty();
            let mut lines: Vec<String> = answer
                .answers
                .iter()
                .map(|record| format!("{kind} {}", record.data))
                .collect();
            lines.sort();
            for line in lines {
                // Writing to a string does not fail.
                let _ = writeln!(answer_lines, "  answer    {line}");
            }
        }
        let display_text = name.to_utf8();
        let _ = writeln!(text, "{}", display_text.trim_end_matches('.'));
        match code {
            None => {
                let all: Vec<String> = domains.iter().map(Name::to_utf8).collect();
                let all = all.join(", ");
                let _ = writeln!(
                    text,
                    "  domain    not under {all}: left to the upstream servers (--forward)"
                );
            }
            Some(code) => {
                self.explain_service(&name, &mut text);
                text.push_str(&answer_lines);
                if code == ResponseCode::NXDomain {
                    text.push_str("  answer    no such name (NXDOMAIN)\n");
                } else if !answers {
                    text.push_str("  answer    the name exists and has no records (NODATA): nothing under it takes traffic\n");
                }
            }
        }
        Explanation { text, answers }
    }

    /// Describes the service that a name refers to, and each of its instances.
    fn explain_service(&self, name: &Name, text: &mut String) {
        let domains = self
            .settings
            .domains
            .iter()
            .filter(|domain| domain.zone_of(name));
        let depth = domains.map(|domain| domain.iter().len()).max().unwrap_or(0);
        let Some(at) = name
            .iter()
            .len()
            .checked_sub(depth + 1)
            .filter(|_| depth > 0)
        else {
            return;
        };
        let label = name.iter().nth(at).unwrap_or_default().to_ascii_lowercase();
        let label = String::from_utf8_lossy(&label);
        let Some(service) = self.service(&label) else {
            let near = syntax::spelling::nearest(&label, self.services.keys().map(String::as_str));
            let similar = self.services.keys().filter(|known| {
                near == Some(known.as_str())
                    || known.to_lowercase().contains(&*label)
                    || label.contains(&known.to_lowercase())
            });
            let similar: Vec<&str> = similar.take(5).map(String::as_str).collect();
            let _ = match similar.is_empty() {
                true => writeln!(
                    text,
                    "  service   no service is called {label}; registered: {}",
                    self.services.len()
                ),
                false => writeln!(
                    text,
                    "  service   no service is called {label}; similar: {}",
                    similar.join(", ")
                ),
            };
            return;
        };
        let count = plural(service.members.len(), "instance");
        let names = service
            .members
            .values()
            .next()
            .map(|member| &member.instance.service);
        let _ = writeln!(
            text,
            "  service   {}, {count}",
            names.map_or("", String::as_str)
        );
        let (notes, ambiguous) = (service.shared().notes(), service.ambiguous());
        for note in &notes {
            let _ = writeln!(text, "  service   {note}");
        }
        let best = service.members.values().filter(|member| member.weight > 0);
        let best = best.map(|member| member.instance.priority).min();
        for (label, member) in &service.members {
            let instance = &member.instance;
            let address = instance.addresses().next().map(|ip| ip.to_string());
            let _ = writeln!(
                text,
                "  instance  {label} at {} port {} on {}: {}",
                address.unwrap_or_default(),
                instance.port,
                instance.node,
                state(member, best, ambiguous.contains(label))
            );
        }
    }
}

/// Describes whether an instance appears in answers, or why it does not.
fn state(member: &Member, best: Option<u32>, is_ambiguous: bool) -> String {
    let priority = member.instance.priority;
    match member.weight {
        _ if is_ambiguous => "left out: only its image gives it the name, and its project does not own that; `muster services` says why".to_owned(),
        0 if member.instance.v4.is_none() && member.instance.v6.is_none() => {
            "left out: its address is in a local network of this host or of another".to_owned()
        }
        0 if member.state == State::Up => "left out: its weight is 0".to_owned(),
        0 => format!("left out: {}", member.state),
        weight if Some(priority) == best => format!("served, weight {weight}"),
        weight => format!(
            "served in SRV records only, weight {weight}: its priority is {priority}, the best is {}",
            best.unwrap_or(priority)
        ),
    }
}
