//! The verbs of the command line, and their flags.

/// What is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Verb {
    /// Show what would change in the files, secrets hidden: 0 nothing, 2 something, 1 nothing but faults
    Diff,
    /// Print what a resource renders to; with --explain also where each value comes from
    Render,
    /// Say what is wrong or doubtful about resources and templates: 0 nothing wrong, 1 something
    Lint,
    /// Render the fixtures in tests/*.yaml, without a store: 0 all as expected, 1 not
    Test,
    /// Show which contents services were proven to run on
    History,
    /// Say what of a set-up behaves differently here than under the original confd, and why
    Doctor,
    /// Render an existing configuration directory (the name given) with the keys there are, compare it with the files in place,
    /// and list what would differ and why; changes nothing and runs no command: 0 nothing, 2 something, 1 nothing but faults
    CheckMigration,
    /// Print the form of resource files as JSON Schema, for editors; with the name confd that of confd.yaml and confd.toml
    Schema,
    /// Show what would change whenever keys, templates or resources are saved, and change nothing
    Dev,
    /// Put older content back, and keep it until keys, template or resource change
    Rollback,
}

/// A verb and what it is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// What is asked.
    pub verb: Verb,
    /// Of `render`: where values come from too.
    pub explain: bool,
    /// Of `diff`: for programs.
    pub json: bool,
    /// Of `rollback`: the generation to go back to.
    pub to: Option<u64>,
}
