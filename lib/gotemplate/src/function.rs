//! Functions that templates can call, with the types of their parameters.

use std::collections::BTreeMap;
use std::fmt::{self, Debug};
use std::sync::Arc;

use crate::fault::Failure;
use crate::value::{Type, Value};

/// Functions by their names in templates.
pub type Functions = BTreeMap<String, Function>;

type Body = dyn Fn(&[Value]) -> Result<Value, Failure> + Send + Sync;

/// A template function. The number and types of its arguments are checked before the call.
#[derive(Clone)]
pub struct Function {
    pub(crate) parameters: &'static [Type],
    /// The last parameter may be given any number of times.
    pub(crate) is_variadic: bool,
    /// The result type is `interface {}`.
    pub(crate) returns_any: bool,
    body: Arc<Body>,
}

impl Function {
    /// A function with a fixed number of parameters.
    pub fn new(
        parameters: &'static [Type],
        body: impl Fn(&[Value]) -> Result<Value, Failure> + Send + Sync + 'static,
    ) -> Self {
        Self {
            parameters,
            is_variadic: false,
            returns_any: false,
            body: Arc::new(body),
        }
    }

    /// Makes the last parameter variadic.
    #[must_use]
    pub fn variadic(mut self) -> Self {
        self.is_variadic = true;
        self
    }

    /// Declares the result type as `interface {}`.
    #[must_use]
    pub fn returning_any(mut self) -> Self {
        self.returns_any = true;
        self
    }

    /// Number of required parameters.
    pub(crate) fn required_args(&self) -> usize {
        self.parameters.len() - usize::from(self.is_variadic)
    }

    pub(crate) fn parameter(&self, at: usize) -> Type {
        let last = self.parameters.last().copied().unwrap_or(Type::Any);
        self.parameters.get(at).copied().unwrap_or(last)
    }

    pub fn call(&self, arguments: &[Value]) -> Result<Value, Failure> {
        (self.body)(arguments)
    }
}

impl Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Function({:?})", self.parameters)
    }
}
