//! Pure: The common interface of the template engines: compile once, render from a snapshot, report errors with their
//! position. `tera.rs` is the engine for new templates; `gotmpl.rs` runs the Go templates of existing confd setups.

mod filters;
mod fragments;
mod frame;
mod functions;
mod gotmpl;
mod host;
mod limits;
mod lines;
#[cfg(test)]
mod manual_tests;
mod parts;
mod quote;
mod routes;
mod tera;
mod text;
mod zeros;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::ZonedDateTime;

pub use self::filters::spellings_of;
pub use self::gotmpl::GoTemplates;
pub use self::gotmpl::with_ctmpl_hint;
pub use self::host::{EmptyHost, Host, Lookup, SrvRecord};
pub use self::limits::Timer;
pub use self::parts::source;
pub use self::parts::{HAPROXY_TEMPLATE, NGINX_TEMPLATE, built_in_part};
pub(crate) use self::quote::encoded_forms;
pub use self::quote::shell_quote;
pub use self::tera::Tera;
use crate::render::kept::Kept;
use crate::render::left_out::LeftOut;
use crate::render::reads::ReadSet;
use crate::render::tree::{ReadLog, Reader};
pub use crate::routing::RouteDefaults;

/// Lists every function, filter and test as `(kind, "language name")`, for `muster reference`.
pub fn names() -> Vec<(&'static str, String)> {
    let named =
        |kind, language: &'static str| move |name: &str| (kind, format!("{language} {name}"));
    let functions = functions::NAMES.iter().copied();
    let filters = filters::NAMES.iter().copied();
    let tests = filters::tests();
    let go_names = gotmpl::names();
    let consul_names = gotmpl::consul_names().into_iter();
    functions
        .map(named("function", "tera"))
        .chain(filters.map(named("filter", "tera")))
        .chain(tests.into_iter().map(named("test", "tera")))
        .chain(go_names.into_iter().map(named("function", "gotmpl")))
        .chain(consul_names.map(named("function", "consul-template")))
        .collect()
}

/// Template sources by name (path below the template directory).
pub type Sources = BTreeMap<String, Vec<u8>>;

/// A template language.
pub trait Engine: Send + Sync {
    /// Compiles one template with everything it includes, and stops at the first error. Errors in unused sources are
    /// ignored.
    fn compile(
        &self,
        name: &str,
        sources: &Sources,
        options: &CompileOptions,
    ) -> Result<Box<dyn Template>, TemplateError>;
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompileOptions {
    /// Remove lines that contain only block tags or comments from the output.
    pub trim_blocks: bool,
}

/// A compiled template.
pub trait Template: Send + Sync {
    /// Renders synchronously from one snapshot.
    fn render(&self, reader: Reader, globals: &Globals) -> Rendered;

    /// Names of the sources it was compiled from.
    fn files(&self) -> &BTreeSet<String>;

    /// The prefixes that a render may read besides the resource's keys: the locks of routes, and certificates.
    fn optional_prefixes(&self) -> Vec<&'static str> {
        Vec::new()
    }
}

/// The inputs of a render other than keys.
#[derive(Debug, Clone)]
pub struct Globals {
    /// The resource's `vars`.
    pub vars: serde_json::Map<String, serde_json::Value>,
    /// The paths in `vars` of texts that are false in a condition; see `zeros.rs`.
    pub zeros: Vec<Vec<String>>,
    /// The environment at startup.
    pub env: Arc<BTreeMap<String, String>>,
    pub hostname: String,
    /// The time of the render.
    pub now: ZonedDateTime,
    /// Access to the host's files and to DNS.
    pub host: Arc<dyn Host>,
    /// The routes that the resource's proxy rejects.
    pub left_out: Arc<LeftOut>,
    /// The results of the resource's earlier renders.
    pub kept: Kept,
    pub route_defaults: Arc<RouteDefaults>,
    /// For the built-in proxy.
    pub additions: Arc<super::additions::Additions>,
    /// The proxy that reads the file, in words, if an earlier render has shown one. A list of instances could then bypass the
    /// protection of their routes.
    pub proxy: Option<String>,
    /// Limits the time of each render; `None` for no limit.
    pub timer: Option<Arc<dyn Timer>>,
}

impl Default for Globals {
    fn default() -> Self {
        Self {
            vars: serde_json::Map::new(),
            zeros: Vec::new(),
            env: Arc::default(),
            hostname: String::new(),
            now: ZonedDateTime::default(),
            host: Arc::new(EmptyHost),
            left_out: Arc::default(),
            kept: Kept::default(),
            route_defaults: Arc::default(),
            additions: Arc::default(),
            proxy: None,
            timer: None,
        }
    }
}

/// The result of one render.
#[derive(Debug)]
pub struct Rendered {
    pub result: Result<Vec<u8>, TemplateError>,
    /// The reads up to the end of the render or its error.
    pub reads: ReadSet,
    /// One line for each skipped item, with the reason.
    pub notes: Vec<String>,
    /// The missing key, if that caused the error.
    pub missing_key: Option<String>,
    /// The error is that the render exceeded a limit or was cancelled.
    pub is_over_limit: bool,
}

impl Rendered {
    fn new(mut result: Result<Vec<u8>, TemplateError>, seen: ReadLog) -> Self {
        if let (Err(error), Some(suspects), None) = (&mut result, &seen.suspects, &seen.missing_key)
        {
            suspects.name_in(&mut error.message, &seen.reads);
        }
        Self {
            missing_key: seen.missing_key.filter(|_| result.is_err()),
            result,
            reads: seen.reads,
            notes: seen.notes,
            is_over_limit: false,
        }
    }
}

#[cfg(test)]
impl Rendered {
    /// The rendered text, or the error.
    pub fn text(&self) -> Result<&str, &TemplateError> {
        let text = self.result.as_deref();
        text.map(|text| std::str::from_utf8(text).unwrap())
    }
}

/// A location in a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Location {
    pub file: String,
    /// Line and column, both counted from 1.
    pub position: Option<(usize, usize)>,
}

impl Location {
    pub fn new(file: &str, position: Option<(usize, usize)>) -> Self {
        let file = file.to_owned();
        Self { file, position }
    }
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.position {
            Some((line, column)) => write!(f, "{}:{line}:{column}", self.file),
            None => f.write_str(&self.file),
        }
    }
}

/// An error in a template or in its input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("template {location}: {message}")]
pub struct TemplateError {
    pub location: Location,
    pub message: String,
    /// How to fix the error.
    pub hint: Option<String>,
}

impl TemplateError {
    /// An error without a line and column.
    pub fn in_file(name: &str, message: impl Into<String>) -> Self {
        Self {
            location: Location::new(name, None),
            message: message.into(),
            hint: None,
        }
    }

    #[must_use]
    pub fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    pub fn hint(&self) -> Option<String> {
        self.hint.clone()
    }
}

/// Selects the engine: Go templates for `.tmpl`, the extension that confd's documentation uses, and Tera otherwise.
/// `named` overrides the extension.
pub fn for_file(name: &str, named: Option<EngineName>) -> &'static dyn Engine {
    match EngineName::select(name, named) {
        EngineName::GoTemplates => &GoTemplates,
        EngineName::ConsulTemplate => &gotmpl::ConsulTemplate,
        EngineName::Tera => &Tera,
    }
}

/// An engine as a resource names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EngineName {
    /// `tera`.
    Tera,
    /// `gotmpl`.
    GoTemplates,
    /// `consul-template`.
    ConsulTemplate,
}

impl EngineName {
    /// The engine for a template file and everything it includes; see [`for_file`].
    pub fn select(name: &str, named: Option<Self>) -> Self {
        named.unwrap_or(match name.ends_with(".tmpl") {
            true => Self::GoTemplates,
            false => Self::Tera,
        })
    }
}
