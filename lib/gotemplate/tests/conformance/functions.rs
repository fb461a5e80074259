//! The functions that templates of these tests call; `tests/judge/main.go` defines the same ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotemplate::{
    Failure, Function, Functions, Layout, List, Map, Object, Struct, Type, Value, Width,
    print_value,
};

const PAIR: Layout = Layout {
    name: "main.KVPair",
    fields: &["Key", "Value"],
};
const SRV: Layout = Layout {
    name: "main.SRV",
    fields: &["Target", "Port", "Priority", "Weight"],
};

#[derive(Debug)]
struct Level(i64);

impl Object for Level {
    fn type_name(&self) -> &'static str {
        "main.Level"
    }

    fn method(&self, name: &str) -> Option<Function> {
        let level = self.0;
        match name {
            "String" => Some(Function::new(&[], move |_| Ok(Level(level).text().into()))),
            "Next" => Some(Function::new(&[Type::Int], move |by| {
                Ok(Value::Object(Arc::new(Level(level + int(&by[0])))))
            })),
            _ => None,
        }
    }

    fn text(&self) -> String {
        format!("level {}", self.0)
    }

    fn underlying(&self) -> Value {
        Value::Int(self.0)
    }

    fn with_number(&self, number: i64) -> Value {
        Value::Object(Arc::new(Self(number)))
    }
}

fn int(value: &Value) -> i64 {
    match value {
        Value::Int(number) => *number,
        other => panic!("{other:?} is not an int"),
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn pair(key: &Value, value: &Value) -> Value {
    Value::Struct(Struct::new(&PAIR, [key.clone(), value.clone()]))
}

fn of_json(value: serde_json::Value) -> Value {
    match value {
        serde_json::Value::Null => Value::Nil,
        serde_json::Value::Bool(flag) => Value::Bool(flag),
        serde_json::Value::Number(number) => Value::Float(number.as_f64().unwrap()),
        serde_json::Value::String(text) => text.into(),
        serde_json::Value::Array(list) => {
            Value::list(list.into_iter().map(of_json).collect::<Vec<_>>())
        }
        serde_json::Value::Object(map) => Value::map(
            map.into_iter()
                .map(|(key, value)| (key.into_bytes().into(), of_json(value)))
                .collect::<BTreeMap<_, _>>(),
        ),
    }
}

fn json(text: &str) -> Result<Value, Failure> {
    let value = serde_json::from_str(text).map_err(|_| Failure::new("no JSON"));
    value.map(of_json)
}

pub(super) fn all() -> Arc<Functions> {
    const STRING: Type = Type::String;
    const STRINGS: Type = Type::List(&Type::String);
    let functions = [
        (
            "pair",
            Function::new(&[STRING, STRING], |args| Ok(pair(&args[0], &args[1]))),
        ),
        (
            "pairs",
            Function::new(&[], |_| {
                let pairs = [
                    pair(&"/a/x".into(), &"1".into()),
                    pair(&"/a/y".into(), &"two".into()),
                ];
                Ok(Value::List(List::new(&Type::Struct(&PAIR), pairs)))
            }),
        ),
        (
            "srv",
            Function::new(&[], |_| {
                let number = |number| Value::Sized(Width::Uint16, number);
                let fields = ["a.".into(), number(80), number(1), number(5)];
                Ok(Value::Struct(Struct::new(&SRV, fields).pointer()))
            }),
        ),
        (
            "level",
            Function::new(&[Type::Int], |args| {
                Ok(Value::Object(Arc::new(Level(int(&args[0])))))
            }),
        ),
        (
            "texts",
            Function::new(&[STRING], |args| {
                Ok(Value::List(List::new(&Type::String, args)))
            })
            .variadic(),
        ),
        (
            "ints",
            Function::new(&[Type::Int], |args| {
                Ok(Value::List(List::new(&Type::Int, args)))
            })
            .variadic(),
        ),
        (
            "list",
            Function::new(&[Type::Any], |args| Ok(Value::list(args))).variadic(),
        ),
        (
            "json",
            Function::new(&[STRING], |args| json(text(&args[0]))).returning_any(),
        ),
        (
            "object",
            Function::new(&[STRING], |args| match json(text(&args[0]))? {
                Value::Nil => Ok(Value::Map(Map::nil(&Type::Any))),
                map @ Value::Map(_) => Ok(map),
                _ => Err(Failure::new("no JSON")),
            }),
        ),
        (
            "fail",
            Function::new(&[STRING], |args| {
                Err(String::from_utf8_lossy(&print_value(&args[0]))
                    .into_owned()
                    .into())
            }),
        ),
        (
            "none",
            Function::new(&[], |_| Ok(Value::Nil)).returning_any(),
        ),
        (
            "upper",
            Function::new(&[STRING], |args| Ok(text(&args[0]).to_uppercase().into())),
        ),
        (
            "join",
            Function::new(&[STRINGS, STRING], |args| {
                let Value::List(list) = &args[0] else {
                    panic!("{:?}", args[0])
                };
                let texts: Vec<&str> = list.items().iter().map(text).collect();
                Ok(texts.join(text(&args[1])).into())
            }),
        ),
        (
            "add",
            Function::new(&[Type::Int, Type::Int], |args| {
                Ok(Value::Int(int(&args[0]).wrapping_add(int(&args[1]))))
            }),
        ),
        (
            "half",
            Function::new(&[Type::Float], |args| match &args[0] {
                Value::Float(number) => Ok(Value::Float(number / 2.0)),
                other => panic!("{other:?} is not a float"),
            }),
        ),
        (
            "not_",
            Function::new(&[Type::Bool], |args| Ok(Value::Bool(!args[0].is_true()))),
        ),
        (
            "optional",
            Function::new(&[STRING, STRING], |args| {
                Ok(Value::Int(i64::try_from(args.len()).unwrap() - 1))
            })
            .variadic(),
        ),
        (
            "size",
            Function::new(&[Type::Map(&Type::Any)], |args| match &args[0] {
                Value::Map(map) => Ok(Value::Int(i64::try_from(map.entries().len()).unwrap())),
                other => panic!("{other:?} is not a map"),
            }),
        ),
        (
            "same",
            Function::new(&[Type::Any], |args| Ok(args[0].clone())).returning_any(),
        ),
    ];
    let named = functions.map(|(name, function)| (name.to_owned(), function));
    Arc::new(named.into_iter().collect())
}
