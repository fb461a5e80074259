//! Pure: consul-template's `scratch`: named values that outlive a loop.
//! Each render starts without any.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotemplate::{ELEMENT_BYTES, Object, Text, Type, Value};
use template_runtime::limits;

use super::super::arguments::{Arguments, Function, function};
use super::super::{callable, with_state};
use super::{Result, STRING};

pub(super) const FUNCTIONS: &[Function] = &[function("scratch", &[], |_| {
    Ok(Value::Object(Arc::new(Handle)))
})];

const SET: &[Type] = &[Type::String, Type::Any];
const MAP_SET: &[Type] = &[Type::String, Type::String, Type::Any];

/// A method whose name ends in `X` keeps an existing value.
const METHODS: &[Function] = &[
    function("Key", STRING, |args| {
        with_state(|state| Ok(state.scratch.slots.contains_key(args.bytes(0)?).into()))
    }),
    function("Get", STRING, get),
    function("MapValues", STRING, |args| {
        Ok(match get(args)? {
            Value::Map(map) => Value::list(Vec::from_iter(map.entries().values().cloned())),
            _ => Value::list([]),
        })
    }),
    function("Set", SET, |args| {
        with_state(|state| state.scratch.set(args, true))
    }),
    function("SetX", SET, |args| {
        with_state(|state| state.scratch.set(args, false))
    }),
    function("MapSet", MAP_SET, |args| {
        with_state(|state| state.scratch.map_set(args, true))
    }),
    function("MapSetX", MAP_SET, |args| {
        with_state(|state| state.scratch.map_set(args, false))
    }),
];

#[derive(Default)]
pub(in super::super) struct Scratch {
    slots: BTreeMap<Text, Slot>,
    /// The size of all slots, which together have the limit of one value.
    bytes: usize,
}

enum Slot {
    Value(Value),
    /// A template's maps are immutable, so each `MapSet` would copy one.
    Map(BTreeMap<Text, Value>),
}

impl Scratch {
    fn set(&mut self, args: &Arguments<'_>, overwrites: bool) -> Result {
        let (name, value) = (args.bytes(0)?, args.value(1));
        if overwrites || !self.slots.contains_key(name) {
            let old = self.slots.insert(name.into(), Slot::Value(value.clone()));
            self.charge(name, old.as_ref().map(Slot::value), value)?;
        }
        Ok("".into())
    }

    fn map_set(&mut self, args: &Arguments<'_>, overwrites: bool) -> Result {
        let (name, key, value) = (args.bytes(0)?, args.bytes(1)?, args.value(2));
        if !self.slots.contains_key(name) {
            self.charge(name, None, &Value::Nil)?;
        }
        let slot = self
            .slots
            .entry(name.into())
            .or_insert(Slot::Map(BTreeMap::new()));
        if let Slot::Value(Value::Map(map)) = slot {
            *slot = Slot::Map(map.entries().clone());
        }
        let Slot::Map(map) = slot else {
            return Err(format!("{:?} is not a map", args.display(0)).into());
        };
        if overwrites || !map.contains_key(key) {
            let old = map.insert(key.into(), value.clone());
            self.charge(key, old, value)?;
        }
        Ok("".into())
    }

    /// Counts an entry as [`Value::size`] counts one of a map.
    fn charge(&mut self, name: &[u8], old: Option<Value>, new: &Value) -> Result<()> {
        let size = |value: &Value| name.len() + value.size().bytes() + 2 * ELEMENT_BYTES;
        self.bytes = (self.bytes + size(new)).saturating_sub(old.map_or(0, |old| size(&old)));
        Ok(limits::reserve(self.bytes)?)
    }
}

impl Slot {
    fn value(&self) -> Value {
        match self {
            Self::Value(value) => value.clone(),
            Self::Map(map) => Value::map(map.clone()),
        }
    }
}

/// The result of `scratch`. It owns no data, so storing it in a slot makes no reference cycle.
#[derive(Debug)]
struct Handle;

impl Object for Handle {
    fn type_name(&self) -> &'static str {
        "*template.Scratch"
    }

    fn method(&self, name: &str) -> Option<gotemplate::Function> {
        METHODS
            .iter()
            .find(|method| method.name == name)
            .copied()
            .map(callable)
    }

    fn text(&self) -> String {
        "scratch".to_owned()
    }
}

fn get(args: &Arguments<'_>) -> Result {
    let name = args.bytes(0)?;
    with_state(|state| {
        Ok(state
            .scratch
            .slots
            .get(name)
            .map_or(Value::Nil, Slot::value))
    })
}
