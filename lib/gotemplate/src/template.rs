//! The entry point of the crate: parse a file once, then render it any number of times.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::executor;
use crate::fault::Fault;
use crate::function::{Function, Functions};
use crate::meter::{Meter, Unlimited};
use crate::node::{Call, Nodes};
use crate::parser;
use crate::value::{List, Text, Value};
use crate::{builtins, fault};

/// A parsed file with the templates that it defines.
#[derive(Debug, Clone)]
pub struct Template {
    pub(crate) file: String,
    text: Arc<[u8]>,
    pub(crate) trees: BTreeMap<Text, Nodes>,
    pub(crate) functions: Arc<Functions>,
    pub(crate) options: Options,
    calls: Vec<Call>,
}

/// How a template evaluates `.name`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    /// Go's `missingkey=zero`: a missing key of a map gives the zero value of its elements.
    pub missing_key_is_zero: bool,
    /// Finds a method of a slice by its name. In Go, a named slice type can have methods.
    pub list_method: Option<fn(&List, &str) -> Option<Function>>,
}

impl Template {
    /// Parses a file that may call `functions` and the built-ins. Stops at the first error.
    pub fn parse(file: &str, text: &[u8], functions: Arc<Functions>) -> Result<Self, Fault> {
        let is_known = |name: &str| functions.contains_key(name) || builtins::find(name).is_some();
        let parsed = parser::parse(file, text, &is_known)?;
        Ok(Self {
            file: file.to_owned(),
            text: text.into(),
            trees: parsed.trees,
            calls: parsed.calls,
            functions,
            options: Options::default(),
        })
    }

    #[must_use]
    pub fn with_options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Executes the template. On an error the partial output is discarded.
    pub fn render(&self, data: Value) -> Result<Vec<u8>, Fault> {
        self.render_metered(data, &Unlimited)
    }

    /// Like [`Template::render`], until `meter` returns an error.
    pub fn render_metered(&self, data: Value, meter: &dyn Meter) -> Result<Vec<u8>, Fault> {
        executor::run(self, self.file.as_bytes(), data, meter)
    }

    /// Executes a template that the file defines; `None` if no template has that name.
    pub fn render_defined(
        &self,
        name: &[u8],
        data: Value,
        meter: &dyn Meter,
    ) -> Option<Result<Vec<u8>, Fault>> {
        self.trees
            .contains_key(name)
            .then(|| executor::run(self, name, data, meter))
    }

    /// The function calls in the file, in source order.
    pub fn calls(&self) -> &[Call] {
        &self.calls
    }

    /// Names of the functions that are built in.
    pub fn builtins() -> impl Iterator<Item = &'static str> {
        builtins::names()
    }

    pub(crate) fn line_and_column(&self, offset: usize) -> (usize, usize) {
        fault::line_and_column(&self.text, offset)
    }
}
