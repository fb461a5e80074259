//! The entry point of the crate: parse a file once, then render it any number of times.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::executor;
use crate::fault::Fault;
use crate::function::Functions;
use crate::meter::{Meter, Unlimited};
use crate::node::{Call, Nodes};
use crate::parser;
use crate::value::{Text, Value};
use crate::{builtins, fault};

/// A parsed file with the templates that it defines.
#[derive(Debug, Clone)]
pub struct Template {
    pub(crate) file: String,
    text: Arc<[u8]>,
    pub(crate) trees: BTreeMap<Text, Nodes>,
    pub(crate) functions: Arc<Functions>,
    calls: Vec<Call>,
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
        })
    }

    /// Executes the template. On an error the partial output is discarded.
    pub fn render(&self, data: Value) -> Result<Vec<u8>, Fault> {
        executor::run(self, data, &Unlimited)
    }

    /// Like [`Template::render`], until `meter` returns an error.
    pub fn render_metered(&self, data: Value, meter: &dyn Meter) -> Result<Vec<u8>, Fault> {
        executor::run(self, data, meter)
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
