//! The registrator's verbs, with their operands and help texts.
//! `cli/verb.rs` runs them.

use clap::ValueEnum;

/// A command to run instead of the agent. The help leaves out the hidden ones, because `muster services`, `muster drain` and
/// `muster undrain` do their jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Verb {
    /// Explain why a container is or is not registered
    Explain,
    /// Show what an agent would change in the store; exit status 2 if there are changes
    Plan,
    /// Compare another registrator's keys with those this one would write; exit status 2 if there are changes
    CheckMigration,
    /// List this node's registrations
    #[value(hide = true)]
    List,
    /// Check labels; exit status 1 if there are problems
    Lint,
    /// Follow the engine's events as the agent sees them
    Events,
    /// Check the engine, the store and this host's addresses
    Doctor,
    /// Take out of traffic; --wait, --then stop or remove, --unless-last, --for, --reason
    #[value(hide = true)]
    Drain,
    /// Remove a drain, maintenance or weight override
    #[value(hide = true)]
    Undrain,
    /// Put into maintenance; --for, --reason
    Maintenance,
    /// Change its share of traffic; --for, --reason
    Weight,
    /// List all drain, maintenance and weight overrides
    Overrides,
    /// Run the agent (the default)
    Run,
}

impl Verb {
    /// The error names the nearest verb, or lists all of them.
    pub(super) fn parse(word: &str) -> Result<Self, String> {
        Self::from_str(word, false).map_err(|_| {
            let names: Vec<String> = Self::value_variants().iter().map(Self::to_string).collect();
            match syntax::spelling::nearest(word, names.iter().map(String::as_str)) {
                Some(name) => format!("not a verb or a registry URI; did you mean {name}?"),
                None => format!("not a verb or a registry URI\n{}", verbs()),
            }
        })
    }

    /// The usage of its operands, with one `<…>` for each.
    pub(crate) const fn operands(self) -> &'static str {
        match self {
            Self::Explain => "<container>",
            Self::Lint => "<compose file or container>",
            Self::Weight => "<target> <0-65535>",
            Self::Drain | Self::Undrain | Self::Maintenance => "<target>",
            _ => "",
        }
    }

    /// The words that the manual uses to run it.
    pub(crate) fn command(self) -> String {
        match self {
            Self::Drain | Self::Undrain => format!("muster {self}"),
            _ => format!("muster registrator {self}"),
        }
    }

    fn is_hidden(self) -> bool {
        self.to_possible_value().unwrap_or_default().is_hide_set()
    }

    pub(crate) fn description(self) -> String {
        let value = self.to_possible_value().unwrap_or_default();
        value
            .get_help()
            .map(ToString::to_string)
            .unwrap_or_default()
    }
}

impl std::fmt::Display for Verb {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.to_possible_value().unwrap_or_default().get_name())
    }
}

/// The verbs that are not hidden, for `--help`.
pub(crate) fn verbs() -> String {
    let mut text = "verbs:".to_owned();
    for verb in Verb::value_variants()
        .iter()
        .filter(|verb| !verb.is_hidden())
    {
        let call = format!("{verb} {}", verb.operands());
        text.push_str(&format!("\n  {call:<36} {}", verb.description()));
    }
    text.push_str(
        "\nA target is a container of this node (see --node), or service/<name>, or node/<name>.\n\
         `muster undrain <target>` ends its maintenance, and restores its weight.",
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hidden_verbs_are_accepted_but_not_listed() {
        let help = verbs();
        for (word, is_listed) in [
            ("drain", false),
            ("undrain", false),
            ("list", false),
            ("maintenance", true),
        ] {
            assert_eq!(Verb::parse(word).unwrap().to_string(), word);
            assert_eq!(help.contains(&format!("\n  {word} ")), is_listed, "{help}");
        }
    }
}
