//! Pure: Functions of templates with the types of their parameters, and what they are given.

use std::borrow::Cow;
use std::sync::Arc;

use confd_gotemplate::{Failure, List, Type, Value, shown};

use crate::render::octets;

/// A function that templates can call.
#[derive(Debug, Clone, Copy)]
pub(super) struct Function {
    /// Its name in templates.
    pub(super) name: &'static str,
    /// Types of its parameters.
    pub(super) parameters: &'static [Type],
    /// The last parameter may be given any number of times, none included.
    pub(super) is_variadic: bool,
    /// What it does.
    pub(super) call: fn(&Arguments<'_>) -> Result<Value, Failure>,
}

/// A row of a table of functions: name, parameters, what it does.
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

/// The same, whose last parameter may be given any number of times.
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

/// A failure with what to do about it.
pub(super) fn hinted(message: impl Into<String>, hint: impl Into<String>) -> Failure {
    Failure {
        hint: Some(hint.into()),
        ..Failure::new(message)
    }
}

pub(super) fn outside() -> Failure {
    Failure::new("called outside of a render")
}

/// A key or the name of a field, and its value.
type Entry<'a> = (Cow<'a, [u8]>, &'a Value);

/// The arguments of one call. Invariant: as many as the function takes, of its types.
pub(super) struct Arguments<'a> {
    values: &'a [Value],
}

impl<'a> Arguments<'a> {
    pub(super) fn new(values: &'a [Value]) -> Self {
        Self { values }
    }

    /// All of them.
    pub(super) fn all(&self) -> &'a [Value] {
        self.values
    }

    /// One that may be absent.
    pub(super) fn get(&self, at: usize) -> Option<&'a Value> {
        self.values.get(at)
    }

    /// One of any type.
    pub(super) fn value(&self, at: usize) -> &'a Value {
        self.values.get(at).unwrap_or(&Value::Nil)
    }

    /// A string, see `octets.rs`.
    pub(super) fn text(&self, at: usize) -> Result<Cow<'a, str>, Failure> {
        self.bytes(at).map(octets::text)
    }

    /// A string as it is.
    pub(super) fn bytes(&self, at: usize) -> Result<&'a [u8], Failure> {
        match self.value(at) {
            Value::String(text) => Ok(text),
            other => Err(wrong("string", other)),
        }
    }

    /// A text that may be absent.
    pub(super) fn text_or_none(&self, at: usize) -> Result<Option<Cow<'a, str>>, Failure> {
        self.get(at).map(|_| self.text(at)).transpose()
    }

    /// Any value as `print` shows it.
    pub(super) fn shown(&self, at: usize) -> String {
        octets::text(&shown(self.value(at))).into_owned()
    }

    pub(super) fn int(&self, at: usize) -> Result<i64, Failure> {
        match self.value(at) {
            Value::Int(number) => Ok(*number),
            other => Err(wrong("int", other)),
        }
    }

    pub(super) fn bool(&self, at: usize) -> Result<bool, Failure> {
        match self.value(at) {
            Value::Bool(flag) => Ok(*flag),
            other => Err(wrong("bool", other)),
        }
    }

    /// A slice of any type; nil is an empty one, as in Go.
    pub(super) fn list(&self, at: usize) -> Result<List, Failure> {
        match self.value(at) {
            Value::List(list) => Ok(list.clone()),
            Value::Nil => Ok(List::nil(&Type::Any)),
            other => Err(wrong("list", other)),
        }
    }

    /// Keys and values of a map, or fields of a struct; nil is an empty map, as in Go.
    pub(super) fn map(&self, at: usize) -> Result<Vec<Entry<'a>>, Failure> {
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
            other => Err(wrong("map", other)),
        }
    }
}

fn wrong(wanted: &str, got: &Value) -> Failure {
    Failure::new(match got.type_of() {
        None => format!("invalid value; expected {wanted}"),
        Some(got) => format!("wrong type for value; expected {wanted}; got {got}"),
    })
}

/// A text as a value.
pub(super) fn string(text: impl AsRef<str>) -> Value {
    octets::bytes(text.as_ref()).as_ref().into()
}

/// Texts as a slice of strings.
pub(super) fn texts<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> Value {
    let texts = texts.into_iter().map(string);
    Value::List(List::new(&Type::String, texts.collect::<Arc<[Value]>>()))
}
