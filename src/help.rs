//! The text of `muster help`: a quick start, then the commands by task. Their descriptions come from the declarations.

pub(crate) mod agents;

use std::fmt::Write as _;

use clap::builder::StyledStr;

use crate::failure::STATUSES;
use crate::manual::SHORTCUTS;

/// A command that is missing here is listed in the last group.
const GROUPS: [(&str, &[&str]); 8] = [
    ("Run", &["up"]),
    (
        "See what runs, and why",
        &[
            "routes", "services", "traffic", "explain", "status", "doctor", "agents", "ui",
        ],
    ),
    (
        "Manage services and traffic",
        &["deploy", "config", "drain", "undrain", "certs", "policy"],
    ),
    ("Connect containers", &["grant", "link"]),
    ("Several hosts", &["invite", "hosts", "recover", "upgrade"]),
    (
        "Run one part alone",
        &["store", "registrator", "confd", "dns"],
    ),
    (
        "Tools for the store",
        &["ctl", "utl", "gateway", "grpc-proxy"],
    ),
    (
        "Other",
        &[
            "health",
            "pause",
            "completions",
            "man",
            "reference",
            "version",
        ],
    ),
];

const BEGINNING: &str = "  \
  muster up --proxy    run everything, with nginx or haproxy in front
  docker run --detach --label muster.route=hello.localhost nginx
                       in a second terminal: https://hello.localhost/ answers
  muster certs trust   once, so that this machine trusts the local CA
  muster routes        shows it
";

const ENDING: &str = "\
`muster help COMMAND` shows its flags. Every command also takes --log-level
(error … trace), --log-format (text, json) and --log-file FILE.
Through a link called etcd, etcdctl, etcdutl, registrator or confd, muster acts
as that program.
";

/// Replaces clap's flat list of commands.
pub(crate) fn grouped(program: clap::Command) -> clap::Command {
    let (heading, literal) = {
        let styles = program.get_styles();
        (*styles.get_header(), *styles.get_literal())
    };
    let mut commands = commands(&program);
    let mut text = StyledStr::new();
    // Writing to a string does not fail.
    let _ = write!(
        text,
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{heading}Begin with:{heading:#}\n{BEGINNING}"
    );
    for (number, (title, names)) in (1..).zip(GROUPS) {
        let is_listed = |(name, _): &mut (String, String)| {
            number == GROUPS.len() || names.contains(&name.as_str())
        };
        let mut listed: Vec<_> = commands.extract_if(.., is_listed).collect();
        listed.sort_by_key(|(name, _)| names.iter().position(|one| one == name));
        let _ = writeln!(text, "\n{heading}{title}:{heading:#}");
        for (name, about) in listed {
            let _ = writeln!(text, "  {literal}{name:12}{literal:#} {about}");
        }
    }
    let _ = write!(
        text,
        "\n{heading}Options:{heading:#}\n{{options}}\n\n{ENDING}"
    );
    let _ = writeln!(text, "\n{heading}Exit statuses:{heading:#}");
    for (status, meaning) in STATUSES {
        let _ = writeln!(text, "  {status:>3}  {meaning}");
    }
    program.help_template(text)
}

/// The name and description of each visible command.
fn commands(program: &clap::Command) -> Vec<(String, String)> {
    let own = program.get_subcommands().filter(|one| !one.is_hide_set());
    let own = own.map(|one| {
        let about = one.get_about().map(ToString::to_string);
        (one.get_name().to_owned(), about.unwrap_or_default())
    });
    let short = SHORTCUTS.map(|(name, about)| (name.to_owned(), about.to_owned()));
    own.chain(short).collect()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn every_command_is_in_one_group_and_is_listed_once() {
        let help = grouped(Cli::command()).render_help().to_string();
        for (name, about) in commands(&Cli::command()) {
            let groups = GROUPS
                .iter()
                .filter(|(_, names)| names.contains(&name.as_str()));
            assert_eq!(groups.count(), 1, "put {name} into one of GROUPS");
            let line = format!("  {name:12} {about}");
            assert_eq!(
                help.lines().filter(|one| *one == line).count(),
                1,
                "{name}\n{help}"
            );
        }
    }

    #[test]
    fn a_command_without_a_group_is_still_listed() {
        let program = Cli::command().subcommand(clap::Command::new("new").about("Do it"));
        let help = grouped(program).render_help().to_string();
        assert!(help.contains("Other:\n  new          Do it\n"), "{help}");
    }
}
