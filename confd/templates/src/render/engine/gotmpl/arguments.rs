//! Pure: Declarations of Go template functions, and typed access to their arguments.

use std::borrow::Cow;
use std::sync::Arc;

use gotemplate::{Failure, List, Type, Value, print_value};

use crate::render::octets;

/// A function that templates can call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Function {
    pub(super) name: &'static str,
    pub(super) parameters: &'static [Type],
    /// The last parameter may be given zero or more times.
    pub(super) is_variadic: bool,
    pub(super) call: fn(&Arguments<'_>) -> Result<Value, Failure>,
}

/// Builds an entry of a function table.
pub(super) const fn function(
    name: &'static str,
    parameters: &'static [Type],
    call: fn(&Arguments<'_>) -> Result<Value, Failure>,
) -> Function {
    Function {
        name,
        parameters,
        is_variadic: false,
        call,
    }
}

/// Like [`function`], with a variadic last parameter.
pub(super) const fn variadic(
    name: &'static str,
    parameters: &'static [Type],
    call: fn(&Arguments<'_>) -> Result<Value, Failure>,
) -> Function {
    Function {
        is_variadic: true,
        ..function(name, parameters, call)
    }
}

pub(super) fn error_with_hint(message: impl Into<String>, hint: impl Into<String>) -> Failure {
    Failure {
        hint: Some(hint.into()),
        ..Failure::new(message)
    }
}

pub(super) fn no_frame_error() -> Failure {
    Failure::new("called outside of a render")
}

/// A key or the name of a field, and its value.
type MapEntry<'a> = (Cow<'a, [u8]>, &'a Value);

/// The arguments of one call. Invariant: their number and types match the function's parameters.
pub(super) struct Arguments<'a> {
    values: &'a [Value],
}

impl<'a> Arguments<'a> {
    pub(super) fn new(values: &'a [Value]) -> Self {
        Self { values }
    }

    pub(super) fn all(&self) -> &'a [Value] {
        self.values
    }

    pub(super) fn get(&self, at: usize) -> Option<&'a Value> {
        self.values.get(at)
    }

    pub(super) fn value(&self, at: usize) -> &'a Value {
        self.values.get(at).unwrap_or(&Value::Nil)
    }

    /// A string argument, with invalid UTF-8 encoded as described in `octets.rs`.
    pub(super) fn text(&self, at: usize) -> Result<Cow<'a, str>, Failure> {
        self.bytes(at).map(octets::text)
    }

    /// A string argument as raw bytes.
    pub(super) fn bytes(&self, at: usize) -> Result<&'a [u8], Failure> {
        match self.value(at) {
            Value::String(text) => Ok(text),
            other => Err(type_error("string", other)),
        }
    }

    /// An optional string argument.
    pub(super) fn text_or_none(&self, at: usize) -> Result<Option<Cow<'a, str>>, Failure> {
        self.get(at).map(|_| self.text(at)).transpose()
    }

    /// An argument of any type, formatted as by `print`.
    pub(super) fn display(&self, at: usize) -> String {
        octets::text(&print_value(self.value(at))).into_owned()
    }

    pub(super) fn int(&self, at: usize) -> Result<i64, Failure> {
        match self.value(at) {
            Value::Int(number) => Ok(*number),
            other => Err(type_error("int", other)),
        }
    }

    pub(super) fn bool(&self, at: usize) -> Result<bool, Failure> {
        match self.value(at) {
            Value::Bool(flag) => Ok(*flag),
            other => Err(type_error("bool", other)),
        }
    }

    /// A slice of any type; nil is an empty one, as in Go.
    pub(super) fn list(&self, at: usize) -> Result<List, Failure> {
        match self.value(at) {
            Value::List(list) => Ok(list.clone()),
            Value::Nil => Ok(List::nil(&Type::Any)),
            other => Err(type_error("list", other)),
        }
    }

    /// Keys and values of a map, or fields of a struct; nil is an empty map, as in Go.
    pub(super) fn map(&self, at: usize) -> Result<Vec<MapEntry<'a>>, Failure> {
        match self.value(at) {
            Value::Map(map) => {
                let entries = map.entries().iter();
                Ok(entries
                    .map(|(key, value)| (Cow::Borrowed(&**key), value))
                    .collect())
            }
            Value::Struct(one) => {
                let fields = one.entries();
                Ok(fields
                    .map(|(name, value)| (Cow::Borrowed(name.as_bytes()), value))
                    .collect())
            }
            Value::Nil => Ok(Vec::new()),
            other => Err(type_error("map", other)),
        }
    }
}

fn type_error(wanted: &str, got: &Value) -> Failure {
    Failure::new(match got.type_of() {
        None => format!("invalid value; expected {wanted}"),
        Some(got) => format!("wrong type for value; expected {wanted}; got {got}"),
    })
}

/// Converts to a Go string, reversing the encoding of `octets.rs`.
pub(super) fn string(text: impl AsRef<str>) -> Value {
    octets::bytes(text.as_ref()).as_ref().into()
}

/// Converts to a Go `[]string`.
pub(super) fn strings<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Value {
    let texts = texts.into_iter().map(string);
    Value::List(List::new(&Type::String, texts.collect::<Arc<[Value]>>()))
}
