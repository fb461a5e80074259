//! Template values with their Go types. `%T`, comparisons and type errors depend on these types.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};
use std::sync::Arc;

use crate::function::Function;
use crate::meter::Size;

/// A Go string: bytes that need not be UTF-8.
pub type Text = Arc<[u8]>;

#[derive(Debug, Clone, Default)]
pub enum Value {
    /// `nil`, or the result of looking up a missing key.
    #[default]
    Nil,
    Bool(bool),
    Int(i64),
    /// An integer of another type.
    Sized(Width, i64),
    /// `float64`.
    Float(f64),
    /// `complex128`: real and imaginary part.
    Complex(f64, f64),
    String(Text),
    /// A slice.
    List(List),
    /// A map whose keys are strings.
    Map(Map),
    /// A struct, or a pointer to one.
    Struct(Struct),
    /// A value with methods.
    Object(Arc<dyn Object>),
}

/// Integer types other than `int`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Width {
    Uint8,
    Uint16,
    Int64,
}

impl Width {
    pub(crate) fn is_unsigned(self) -> bool {
        self != Self::Int64
    }
}

/// The Go types that templates can distinguish.
#[derive(Debug, Clone, Copy)]
pub enum Type {
    /// `interface {}`: any value.
    Any,
    Bool,
    Int,
    /// Another integer type.
    Sized(Width),
    /// `float64`.
    Float,
    /// `complex128`.
    Complex,
    String,
    /// A slice of one type.
    List(&'static Type),
    /// A map from strings to one type.
    Map(&'static Type),
    Struct(&'static Layout),
    /// A pointer to a struct.
    Pointer(&'static Layout),
    /// A type with methods, by its name.
    Object(&'static str),
}

impl PartialEq for Type {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Any, Self::Any)
            | (Self::Bool, Self::Bool)
            | (Self::Int, Self::Int)
            | (Self::Float, Self::Float)
            | (Self::Complex, Self::Complex)
            | (Self::String, Self::String) => true,
            (Self::Sized(one), Self::Sized(other)) => one == other,
            (Self::List(one), Self::List(other)) | (Self::Map(one), Self::Map(other)) => {
                one == other
            }
            (Self::Struct(one), Self::Struct(other))
            | (Self::Pointer(one), Self::Pointer(other)) => one.name == other.name,
            (Self::Object(one), Self::Object(other)) => one == other,
            _ => false,
        }
    }
}

impl Eq for Type {}

impl Type {
    /// Whether `nil` is a value of the type.
    pub(crate) fn has_nil(self) -> bool {
        matches!(
            self,
            Self::Any | Self::List(_) | Self::Map(_) | Self::Pointer(_)
        )
    }
}

impl Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Any => "interface {}",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Sized(Width::Uint8) => "uint8",
            Self::Sized(Width::Uint16) => "uint16",
            Self::Sized(Width::Int64) => "int64",
            Self::Float => "float64",
            Self::Complex => "complex128",
            Self::String => "string",
            Self::List(element) => return write!(f, "[]{element}"),
            Self::Map(element) => return write!(f, "map[string]{element}"),
            Self::Struct(layout) => layout.name,
            Self::Pointer(layout) => return write!(f, "*{}", layout.name),
            Self::Object(name) => name,
        })
    }
}

/// The definition of a struct type.
#[derive(Debug, PartialEq, Eq)]
pub struct Layout {
    /// Package and name, like `memkv.KVPair`.
    pub name: &'static str,
    /// Names of the fields in their order.
    pub fields: &'static [&'static str],
}

/// A struct, or a pointer to one.
#[derive(Debug, Clone)]
pub struct Struct {
    pub(crate) layout: &'static Layout,
    pub(crate) fields: Arc<[Value]>,
    pub(crate) is_pointer: bool,
    size: Size,
}

impl Struct {
    /// A struct with its fields in the order of the layout.
    pub fn new(layout: &'static Layout, fields: impl Into<Arc<[Value]>>) -> Self {
        let fields: Arc<[Value]> = fields.into();
        Self {
            layout,
            size: Size::of_collection(fields.iter().map(Value::size)),
            fields,
            is_pointer: false,
        }
    }

    /// Converts the struct into a pointer to it.
    #[must_use]
    pub fn pointer(mut self) -> Self {
        self.is_pointer = true;
        self
    }

    /// Names and values of the fields in their order.
    pub fn entries(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.layout.fields.iter().copied().zip(&*self.fields)
    }

    pub fn get(&self, name: &str) -> Option<&Value> {
        let at = self.layout.fields.iter().position(|field| *field == name)?;
        self.fields.get(at)
    }
}

/// A Go slice: a range of a shared array.
#[derive(Debug, Clone)]
pub struct List {
    pub(crate) element: &'static Type,
    items: Arc<[Value]>,
    start: usize,
    end: usize,
    /// Of the whole array.
    size: Size,
    pub(crate) is_nil: bool,
}

impl List {
    /// A slice of elements that all have the given type.
    pub fn new(element: &'static Type, items: impl Into<Arc<[Value]>>) -> Self {
        let items: Arc<[Value]> = items.into();
        Self {
            element,
            start: 0,
            end: items.len(),
            size: Size::of_collection(items.iter().map(Value::size)),
            items,
            is_nil: false,
        }
    }

    /// The `nil` of a slice type, which is an empty slice.
    pub fn nil(element: &'static Type) -> Self {
        Self {
            is_nil: true,
            ..Self::new(element, Vec::new())
        }
    }

    pub fn items(&self) -> &[Value] {
        &self.items[self.start..self.end]
    }

    pub fn element(&self) -> &'static Type {
        self.element
    }

    /// Go's `cap`: the number of elements up to the end of the backing array.
    pub(crate) fn capacity(&self) -> usize {
        self.items.len() - self.start
    }

    /// The slice `[from:to]`. Both bounds must be within the capacity.
    pub(crate) fn slice(&self, from: usize, to: usize) -> Self {
        Self {
            start: self.start + from,
            end: self.start + to,
            ..self.clone()
        }
    }
}

/// A Go map with string keys. Sorted, because Go templates iterate over maps in key order.
#[derive(Debug, Clone)]
pub struct Map {
    pub(crate) element: &'static Type,
    entries: Arc<BTreeMap<Text, Value>>,
    size: Size,
    pub(crate) is_nil: bool,
}

impl Map {
    /// A map of values that all have the given type.
    pub fn new(element: &'static Type, entries: BTreeMap<Text, Value>) -> Self {
        let sizes = entries
            .iter()
            .flat_map(|(key, value)| [Size::of_text(key.len()), value.size()]);
        Self {
            element,
            size: Size::of_collection(sizes),
            entries: Arc::new(entries),
            is_nil: false,
        }
    }

    /// The `nil` of a map type, which is an empty map.
    pub fn nil(element: &'static Type) -> Self {
        Self {
            is_nil: true,
            ..Self::new(element, BTreeMap::new())
        }
    }

    pub fn entries(&self) -> &BTreeMap<Text, Value> {
        &self.entries
    }

    /// A missing key gives the zero value of the element type.
    pub(crate) fn get_or_zero(&self, key: &[u8]) -> Value {
        match (self.entries.get(key), *self.element) {
            (Some(value), _) => value.clone(),
            (None, Type::String) => "".into(),
            (None, Type::List(element)) => Value::List(List::nil(element)),
            (None, Type::Map(element)) => Value::Map(Self::nil(element)),
            (None, _) => Value::Nil,
        }
    }
}

/// A value with methods, such as a time.
pub trait Object: Debug + Send + Sync {
    /// Package and name of its type, like `time.Time`.
    fn type_name(&self) -> &'static str;

    fn method(&self, name: &str) -> Option<Function>;

    /// The text printed for `%v` and `%s`.
    fn text(&self) -> String;

    /// The underlying value of a named type, such as the number of a `time.Month`. `Nil` for an opaque struct.
    fn underlying(&self) -> Value {
        Value::Nil
    }

    /// Compares with a string; `None` if the type does not support that. This is an extension: Go rejects such
    /// comparisons.
    fn equals_text(&self, _: &[u8]) -> Option<bool> {
        None
    }

    /// A value of the same type with another number, for `range` over an integer type.
    fn with_number(&self, number: i64) -> Value {
        Value::Int(number)
    }
}

impl Value {
    /// Returns `None` for `nil`.
    pub fn type_of(&self) -> Option<Type> {
        Some(match self {
            Self::Nil => return None,
            Self::Bool(_) => Type::Bool,
            Self::Int(_) => Type::Int,
            Self::Sized(width, _) => Type::Sized(*width),
            Self::Float(_) => Type::Float,
            Self::Complex(..) => Type::Complex,
            Self::String(_) => Type::String,
            Self::List(list) => Type::List(list.element),
            Self::Map(map) => Type::Map(map.element),
            Self::Struct(one) if one.is_pointer => Type::Pointer(one.layout),
            Self::Struct(one) => Type::Struct(one.layout),
            Self::Object(object) => Type::Object(object.type_name()),
        })
    }

    /// Takes constant time.
    pub fn size(&self) -> Size {
        match self {
            Self::String(text) => Size::of_text(text.len()),
            Self::List(list) => list.size,
            Self::Map(map) => map.size,
            Self::Struct(one) => one.size,
            _ => Size::default(),
        }
    }

    /// Returns the address of the data that clones of this value share. Other kinds of value return 0.
    pub(crate) fn address(&self) -> usize {
        match self {
            Self::String(text) => text.as_ptr().addr(),
            Self::List(list) => list.items.as_ptr().addr(),
            Self::Map(map) => Arc::as_ptr(&map.entries).addr(),
            Self::Struct(one) => one.fields.as_ptr().addr(),
            _ => 0,
        }
    }

    /// Whether `if` treats the value as true: it is not nil, zero or empty.
    pub fn is_true(&self) -> bool {
        match self {
            Self::Nil => false,
            Self::Bool(flag) => *flag,
            Self::Int(number) | Self::Sized(_, number) => *number != 0,
            Self::Float(number) => *number != 0.0,
            Self::Complex(real, imaginary) => *real != 0.0 || *imaginary != 0.0,
            Self::String(text) => !text.is_empty(),
            Self::List(list) => !list.items().is_empty(),
            Self::Map(map) => !map.entries.is_empty(),
            Self::Struct(_) => true,
            Self::Object(object) => match object.underlying() {
                Self::Nil => true,
                value => value.is_true(),
            },
        }
    }

    /// The text of a string, if it is UTF-8.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::String(text) => std::str::from_utf8(text).ok(),
            _ => None,
        }
    }

    /// A slice of strings.
    pub fn strings<T: AsRef<[u8]>>(texts: impl IntoIterator<Item = T>) -> Self {
        let texts = texts.into_iter().map(|text| Self::from(text.as_ref()));
        Self::List(List::new(&Type::String, texts.collect::<Arc<[Self]>>()))
    }

    /// A slice of `interface {}`.
    pub fn list(items: impl Into<Arc<[Self]>>) -> Self {
        Self::List(List::new(&Type::Any, items))
    }

    /// A map from strings to `interface {}`.
    pub fn map(entries: BTreeMap<Text, Self>) -> Self {
        Self::Map(Map::new(&Type::Any, entries))
    }

    /// The value as an integer, if it has any integer type.
    pub(crate) fn integer(&self) -> Option<i64> {
        match self {
            Self::Int(number) | Self::Sized(_, number) => Some(*number),
            Self::Object(object) => match object.underlying() {
                Self::Object(_) => None,
                inner => inner.integer(),
            },
            _ => None,
        }
    }

    /// Dereferences a pointer; returns any other value unchanged.
    pub(crate) fn pointee(&self) -> Self {
        match self {
            Self::Struct(one) if one.is_pointer => Self::Struct(Struct {
                is_pointer: false,
                ..one.clone()
            }),
            other => other.clone(),
        }
    }
}

impl From<&[u8]> for Value {
    fn from(text: &[u8]) -> Self {
        Self::String(text.into())
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::String(text.as_bytes().into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::String(text.into_bytes().into())
    }
}

impl From<Vec<u8>> for Value {
    fn from(text: Vec<u8>) -> Self {
        Self::String(text.into())
    }
}

impl From<bool> for Value {
    fn from(flag: bool) -> Self {
        Self::Bool(flag)
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Int(number)
    }
}
