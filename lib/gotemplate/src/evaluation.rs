//! Evaluates pipelines: constants, variables, fields and function calls.

use std::fmt::Display;

use crate::builtins::{self, Builtin};
use crate::fault::{Failure, Fault, Stage};
use crate::function::Function;
use crate::meter::{Meter, Usage};
use crate::node::{Command, Expression, Operand, Pipe};
use crate::template::Template;
use crate::value::{List, Map, Type, Value};

/// A value together with the static type information that Go would have about it.
#[derive(Debug, Clone, Default)]
pub(crate) struct TypedValue {
    pub(crate) value: Value,
    /// The static type is `interface {}`, as for an element of a `map[string]interface {}`. Error messages then name
    /// that type, and `Nil` is a nil interface instead of a missing value.
    pub(crate) is_boxed: bool,
}

impl TypedValue {
    pub(crate) fn new(value: Value) -> Self {
        Self {
            value,
            is_boxed: false,
        }
    }

    /// An element of a slice or map with the element type `element`.
    pub(crate) fn element(value: Value, element: &Type) -> Self {
        Self {
            value,
            is_boxed: *element == Type::Any,
        }
    }

    pub(crate) fn type_name(&self) -> String {
        match self.is_boxed {
            true => Type::Any.to_string(),
            false => crate::printer::type_name(&self.value),
        }
    }
}

type Result<T = TypedValue> = std::result::Result<T, Fault>;

/// The position and source text of a node, for error messages.
#[derive(Clone, Copy)]
pub(crate) struct ErrorContext<'t> {
    offset: usize,
    source: &'t dyn Display,
}

impl<'t> From<&'t Expression> for ErrorContext<'t> {
    fn from(expression: &'t Expression) -> Self {
        Self::new(expression.offset, expression)
    }
}

impl<'t> From<&'t Command> for ErrorContext<'t> {
    fn from(command: &'t Command) -> Self {
        Self::new(command.offset, command)
    }
}

impl<'t> ErrorContext<'t> {
    pub(crate) fn new(offset: usize, source: &'t dyn Display) -> Self {
        Self { offset, source }
    }
}

/// A registered function or a built-in one.
#[derive(Clone, Copy)]
enum Callee<'f> {
    Function(&'f Function),
    Builtin(&'static Builtin),
}

impl Callee<'_> {
    fn required_args(self) -> usize {
        match self {
            Self::Function(function) => function.required_args(),
            Self::Builtin(builtin) => builtin.required_args,
        }
    }

    fn is_variadic(self) -> bool {
        match self {
            Self::Function(function) => function.is_variadic,
            Self::Builtin(builtin) => builtin.is_variadic,
        }
    }

    /// `None` if the argument is passed without a type check.
    fn parameter(self, at: usize) -> Option<Type> {
        match self {
            Self::Function(function) => Some(function.parameter(at)),
            Self::Builtin(builtin) => builtin.parameter(at),
        }
    }
}

/// The unevaluated arguments of a call, plus the value piped in from the previous command.
#[derive(Clone)]
struct CallArgs<'t> {
    operands: &'t [Expression],
    last: Option<TypedValue>,
}

impl CallArgs<'_> {
    const NONE: Self = Self {
        operands: &[],
        last: None,
    };

    fn count(&self) -> usize {
        self.operands.len() + usize::from(self.last.is_some())
    }
}

/// The evaluation state of a running template.
pub(crate) struct Scope<'t> {
    pub(crate) template: &'t Template,
    /// Name of the current template; one file may define several.
    pub(crate) name: &'t [u8],
    /// The variable stack, innermost last.
    pub(crate) variables: Vec<(&'t str, TypedValue)>,
    /// Index in `variables` of the current template's first variable.
    pub(crate) variables_start: usize,
    /// The node evaluated last. Errors are reported at this position.
    pub(crate) error_context: ErrorContext<'t>,
    pub(crate) meter: &'t dyn Meter,
    /// The bytes that functions have returned since the executor last added up the variables.
    pub(crate) returned_bytes: usize,
}

impl<'t> Scope<'t> {
    pub(crate) fn check(&self, usage: Usage) -> Result<()> {
        self.meter.check(usage).map_err(|reason| self.fault(reason))
    }

    pub(crate) fn fault(&self, message: impl Display) -> Fault {
        let (line, column) = self.template.line_and_column(self.error_context.offset);
        let name = crate::quoted::quote(self.name);
        Fault {
            stage: Stage::Running,
            file: self.template.file.clone(),
            line,
            column,
            message: format!(
                "executing {name} at <{}>: {message}",
                self.error_context.source
            ),
            hint: None,
            unknown_function: None,
        }
    }

    fn variable(&mut self, name: &str) -> Result<&mut TypedValue> {
        let local = self.variables[self.variables_start..]
            .iter()
            .rposition(|(known, _)| *known == name);
        match local {
            Some(at) => Ok(&mut self.variables[self.variables_start + at].1),
            None => Err(self.fault(format!("undefined variable: {name}"))),
        }
    }

    /// Assigns to an existing variable.
    pub(crate) fn assign(&mut self, name: &str, value: TypedValue) -> Result<()> {
        *self.variable(name)? = value;
        Ok(())
    }

    /// Evaluates a pipeline, binds the result to its variables and returns it.
    pub(crate) fn eval_pipe(&mut self, dot: &TypedValue, pipe: &'t Pipe) -> Result {
        self.error_context = ErrorContext::new(pipe.offset, pipe);
        let mut value = None;
        for command in &pipe.commands {
            let next = self.command(dot, command, value.take())?;
            value = Some(TypedValue::new(next.value));
        }
        let value = value.unwrap_or_default();
        for name in &pipe.variables {
            if pipe.assigns {
                self.assign(name, value.clone())?;
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        Ok(value)
    }

    fn command(
        &mut self,
        dot: &TypedValue,
        command: &'t Command,
        last: Option<TypedValue>,
    ) -> Result {
        let (head, operands) = match command.operands.split_first() {
            Some(split) => split,
            None => return Ok(TypedValue::default()),
        };
        let call_args = CallArgs { operands, last };
        match &head.kind {
            Operand::Field(_)
            | Operand::Chain(..)
            | Operand::Variable(..)
            | Operand::Identifier(_) => self.eval_operand(dot, head, command.into(), &call_args),
            Operand::Pipe(pipe) => {
                self.reject_arguments(head, &call_args)?;
                self.eval_pipe(dot, pipe)
            }
            constant => {
                self.error_context = head.into();
                self.reject_arguments(head, &call_args)?;
                match constant {
                    Operand::Nil => Err(self.fault("nil is not a command")),
                    Operand::Dot => Ok(dot.clone()),
                    _ => self.eval_constant(head, Type::Any).map(TypedValue::new),
                }
            }
        }
    }

    fn reject_arguments(&self, operand: &Expression, call_args: &CallArgs<'_>) -> Result<()> {
        match call_args.count() {
            0 => Ok(()),
            _ => Err(self.fault(format!("can't give argument to non-function {operand}"))),
        }
    }

    /// Evaluates an operand that may take arguments. A function's error is reported at `call_context`.
    fn eval_operand(
        &mut self,
        dot: &TypedValue,
        operand: &'t Expression,
        call_context: ErrorContext<'t>,
        call_args: &CallArgs<'t>,
    ) -> Result {
        self.error_context = operand.into();
        match &operand.kind {
            Operand::Field(names) => {
                self.eval_fields(dot, dot.clone(), names, operand.into(), call_args)
            }
            Operand::Variable(name, names) => {
                let value = self.variable(name)?.clone();
                if names.is_empty() {
                    self.reject_arguments(operand, call_args)?;
                    return Ok(value);
                }
                self.eval_fields(dot, value, names, operand.into(), call_args)
            }
            Operand::Chain(inner, names) => {
                let value = self.eval_argument(dot, inner, None)?;
                self.eval_fields(dot, value, names, operand.into(), call_args)
            }
            Operand::Identifier(name) => {
                let template = self.template;
                let callee = match template.functions.get(name) {
                    Some(function) => Some(Callee::Function(function)),
                    None => builtins::find(name).map(Callee::Builtin),
                };
                match callee {
                    Some(callee) => self.call(dot, callee, name, call_context, call_args),
                    None => Err(self.fault(format!("{name:?} is not a defined function"))),
                }
            }
            _ => Ok(TypedValue::default()),
        }
    }

    /// Evaluates a chain of fields. The last one may be a method with arguments.
    fn eval_fields(
        &mut self,
        dot: &TypedValue,
        mut value: TypedValue,
        names: &'t [String],
        at: ErrorContext<'t>,
        call_args: &CallArgs<'t>,
    ) -> Result {
        let Some((last, names)) = names.split_last() else {
            return Ok(value);
        };
        for name in names {
            value = self.eval_field(dot, &value, name, at, &CallArgs::NONE)?;
        }
        self.eval_field(dot, &value, last, at, call_args)
    }

    fn eval_field(
        &mut self,
        dot: &TypedValue,
        owner: &TypedValue,
        name: &'t str,
        at: ErrorContext<'t>,
        call_args: &CallArgs<'t>,
    ) -> Result {
        let has_arguments = call_args.count() > 0;
        match &owner.value {
            Value::Nil if owner.is_boxed => {
                let owner = owner.type_name();
                return Err(self.fault(format!("nil pointer evaluating {owner}.{name}")));
            }
            Value::Nil => return Ok(TypedValue::default()),
            Value::Object(object) => {
                if let Some(method) = object.method(name) {
                    return self.call(dot, Callee::Function(&method), name, at, call_args);
                }
            }
            Value::List(list) => {
                let find = self.template.options.list_method;
                if let Some(method) = find.and_then(|find| find(list, name)) {
                    return self.call(dot, Callee::Function(&method), name, at, call_args);
                }
            }
            Value::Struct(one) => {
                if let Some(value) = one.get(name) {
                    if has_arguments {
                        let message = "has arguments but cannot be invoked as function";
                        return Err(self.fault(format!("{name} {message}")));
                    }
                    return Ok(TypedValue::new(value.clone()));
                }
            }
            Value::Map(map) => {
                if has_arguments {
                    let message = format!("{name} is not a method but has arguments");
                    return Err(self.fault(message));
                }
                if self.template.options.missing_key_is_zero {
                    let value = map.get_or_zero(name.as_bytes());
                    return Ok(TypedValue::element(value, map.element));
                }
                let value = map.entries().get(name.as_bytes());
                let found = value.map(|value| TypedValue::element(value.clone(), map.element));
                return Ok(found.unwrap_or_default());
            }
            _ => {}
        }
        let owner = owner.type_name();
        Err(self.fault(format!("can't evaluate field {name} in type {owner}")))
    }

    fn call(
        &mut self,
        dot: &TypedValue,
        callee: Callee<'_>,
        name: &str,
        call_context: ErrorContext<'t>,
        call_args: &CallArgs<'t>,
    ) -> Result {
        let (fixed, got) = (callee.required_args(), call_args.count());
        if got < fixed || (got > fixed && !callee.is_variadic()) {
            let qualifier = if callee.is_variadic() {
                "at least "
            } else {
                ""
            };
            let message =
                format!("wrong number of args for {name}: want {qualifier}{fixed} got {got}");
            return Err(self.fault(message));
        }
        let stops_at = match (callee, name) {
            (Callee::Builtin(_), "and") => Some(false),
            (Callee::Builtin(_), "or") => Some(true),
            _ => None,
        };
        self.check(Usage::Step)?;
        let mut arguments = Vec::with_capacity(got);
        let mut held_bytes = 0_usize;
        for (at, operand) in call_args.operands.iter().enumerate() {
            let argument = self.eval_argument(dot, operand, callee.parameter(at))?;
            if stops_at == Some(argument.value.is_true()) {
                return Ok(argument);
            }
            held_bytes = held_bytes.saturating_add(argument.value.size().bytes());
            self.check(Usage::Held(held_bytes))?;
            arguments.push(argument);
        }
        if let Some(last) = &call_args.last {
            arguments.push(self.check_type(last.clone(), callee.parameter(got - 1))?);
        }
        let result = match callee {
            Callee::Builtin(_) if name == "call" => {
                Err(not_callable_message(call_args, &arguments).into())
            }
            Callee::Builtin(builtin) => builtin.call(&arguments).map_err(Failure::from),
            Callee::Function(function) => {
                let values: Vec<Value> = arguments.into_iter().map(|typed| typed.value).collect();
                function.call(&values).map(|value| TypedValue {
                    value,
                    is_boxed: function.returns_any,
                })
            }
        };
        let result = result.and_then(|typed| {
            let size = typed.value.size();
            self.returned_bytes = self.returned_bytes.saturating_add(size.bytes());
            self.meter.check(Usage::Value(size))?;
            Ok(typed)
        });
        result.map_err(|failure| {
            self.error_context = call_context;
            let mut fault = self.fault(format!("error calling {name}: {}", failure.message));
            fault.hint = failure.hint;
            fault
        })
    }

    /// Evaluates an argument and checks it against the type `wanted`, if given.
    fn eval_argument(
        &mut self,
        dot: &TypedValue,
        operand: &'t Expression,
        wanted: Option<Type>,
    ) -> Result {
        self.error_context = operand.into();
        let value = match &operand.kind {
            Operand::Dot => dot.clone(),
            Operand::Nil => {
                return match wanted {
                    Some(wanted) if !wanted.has_nil() => {
                        Err(self.fault(format!("cannot assign nil to {wanted}")))
                    }
                    wanted => Ok(TypedValue::new(nil(wanted))),
                };
            }
            Operand::Pipe(pipe) => self.eval_pipe(dot, pipe)?,
            constant if constant.is_constant() => {
                return self
                    .eval_constant(operand, wanted.unwrap_or(Type::Any))
                    .map(TypedValue::new);
            }
            _ => self.eval_operand(dot, operand, operand.into(), &CallArgs::NONE)?,
        };
        self.check_type(value, wanted)
    }

    /// Checks that a value has the type `wanted`, dereferencing a pointer if needed.
    fn check_type(&self, typed: TypedValue, wanted: Option<Type>) -> Result {
        let Some(wanted) = wanted.filter(|wanted| *wanted != Type::Any) else {
            return Ok(typed);
        };
        let message = match typed.value.type_of() {
            Some(found) if found == wanted => return Ok(typed),
            None if !typed.is_boxed && wanted.has_nil() => {
                return Ok(TypedValue::new(nil(Some(wanted))));
            }
            None if !typed.is_boxed => format!("invalid value; expected {wanted}"),
            found => {
                let pointee = typed.value.pointee();
                if pointee.type_of() == Some(wanted) {
                    return Ok(TypedValue::new(pointee));
                }
                let found = found.unwrap_or(Type::Any);
                format!("wrong type for value; expected {wanted}; got {found}")
            }
        };
        Err(self.fault(message))
    }

    /// Converts a constant to the type `wanted`.
    fn eval_constant(&self, operand: &Expression, wanted: Type) -> Result<Value> {
        let expected = match (wanted, &operand.kind) {
            (Type::Any | Type::Bool, Operand::Bool(flag)) => return Ok(Value::Bool(*flag)),
            (Type::Any | Type::String, Operand::Text(text, _)) => {
                return Ok(Value::String(text.clone()));
            }
            (Type::Any, Operand::Number(number)) => {
                return number.value().map_err(|message| self.fault(message));
            }
            (Type::Int, Operand::Number(number)) if number.int.is_some() => {
                return Ok(Value::Int(number.int.unwrap_or_default()));
            }
            (Type::Sized(width), Operand::Number(number)) if number.int.is_some() => {
                return Ok(Value::Sized(width, number.int.unwrap_or_default()));
            }
            (Type::Float, Operand::Number(number)) if number.float.is_some() => {
                return Ok(Value::Float(number.float.unwrap_or_default()));
            }
            (Type::Bool, _) => "bool",
            (Type::Int | Type::Sized(_), _) => "integer",
            (Type::Float, _) => "float",
            (Type::String, _) => "string",
            _ => return Err(self.fault(format!("can't handle {operand} for arg of type {wanted}"))),
        };
        Err(self.fault(format!("expected {expected}; found {operand}")))
    }
}

/// The `nil` of a type.
fn nil(wanted: Option<Type>) -> Value {
    match wanted {
        Some(Type::List(element)) => Value::List(List::nil(element)),
        Some(Type::Map(element)) => Value::Map(Map::nil(element)),
        _ => Value::Nil,
    }
}

/// The error message of `call`. It always fails, because template values are never functions.
fn not_callable_message(call_args: &CallArgs<'_>, arguments: &[TypedValue]) -> String {
    let value = arguments.first().map(|typed| &typed.value);
    let name = match (call_args.operands.first(), value) {
        (_, None | Some(Value::Nil)) => return "call of nil".to_owned(),
        (Some(operand), _) => operand.to_string(),
        (None, Some(Value::String(text))) => String::from_utf8_lossy(text).into_owned(),
        (None, Some(value)) => format!("<{} Value>", crate::printer::type_name(value)),
    };
    let kind = value.map(crate::printer::type_name).unwrap_or_default();
    format!("non-function {name} of type {kind}")
}
