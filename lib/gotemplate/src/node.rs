//! The syntax tree of a template. `Display` prints a node as Go does in error messages.

use std::fmt::{self, Display};

use crate::number::Number;
use crate::quoted::quote;
use crate::value::Text;

pub(crate) type Nodes = Vec<Node>;

/// A statement.
#[derive(Debug, Clone)]
pub(crate) enum Node {
    Text(Text),
    Action(Pipe),
    If(Branch),
    With(Branch),
    Range(Branch),
    Template(Invocation),
    Break,
    Continue,
}

/// An `if`, `with` or `range` with its body and its `else` branch.
#[derive(Debug, Clone)]
pub(crate) struct Branch {
    pub(crate) pipe: Pipe,
    pub(crate) body: Nodes,
    pub(crate) else_body: Nodes,
}

/// `{{template "name" pipe}}`.
#[derive(Debug, Clone)]
pub(crate) struct Invocation {
    pub(crate) offset: usize,
    pub(crate) name: Text,
    pub(crate) pipe: Option<Pipe>,
}

/// A pipeline, and the variables that receive its result.
#[derive(Debug, Clone)]
pub(crate) struct Pipe {
    pub(crate) offset: usize,
    pub(crate) variables: Vec<String>,
    /// True for an assignment (`=`), false for a declaration (`:=`).
    pub(crate) assigns: bool,
    pub(crate) commands: Vec<Command>,
}

/// A function or value, and arguments.
#[derive(Debug, Clone)]
pub(crate) struct Command {
    pub(crate) offset: usize,
    pub(crate) operands: Vec<Expression>,
}

/// An operand with its byte offset in the source.
#[derive(Debug, Clone)]
pub(crate) struct Expression {
    pub(crate) offset: usize,
    pub(crate) kind: Operand,
}

#[derive(Debug, Clone)]
pub(crate) enum Operand {
    Nil,
    Dot,
    Bool(bool),
    Number(Number),
    /// A string literal: its value and its source text.
    Text(Text, String),
    Identifier(String),
    Field(Vec<String>),
    /// The name, including the `$`, and the fields that follow it.
    Variable(String, Vec<String>),
    Pipe(Pipe),
    /// Field access on a parenthesized pipeline or a function result.
    Chain(Box<Expression>, Vec<String>),
}

/// A call of a function as it is written in a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    pub function: String,
    /// The first argument, if it is a string literal.
    pub argument: Option<String>,
}

impl Operand {
    /// Constants take no arguments, so only the first command of a pipeline may be one.
    pub(crate) fn is_constant(&self) -> bool {
        matches!(
            self,
            Self::Nil | Self::Dot | Self::Bool(_) | Self::Number(_) | Self::Text(..)
        )
    }
}

impl Display for Invocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{{template {}", quote(&self.name))?;
        if let Some(pipe) = &self.pipe {
            write!(f, " {pipe}")?;
        }
        f.write_str("}}")
    }
}

fn write_separated<T: Display>(
    f: &mut fmt::Formatter<'_>,
    items: impl IntoIterator<Item = T>,
    separator: &str,
) -> fmt::Result {
    for (at, item) in items.into_iter().enumerate() {
        if at > 0 {
            f.write_str(separator)?;
        }
        write!(f, "{item}")?;
    }
    Ok(())
}

impl Display for Pipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.variables.is_empty() {
            write_separated(f, &self.variables, ", ")?;
            f.write_str(if self.assigns { " = " } else { " := " })?;
        }
        write_separated(f, &self.commands, " | ")
    }
}

impl Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_separated(f, self.operands.iter().map(Parenthesized), " ")
    }
}

/// Displays an operand, with parentheses if it is a pipeline.
struct Parenthesized<'a>(&'a Expression);

impl Display for Parenthesized<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0.kind {
            Operand::Pipe(pipe) => write!(f, "({pipe})"),
            _ => self.0.fmt(f),
        }
    }
}

impl Display for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = match &self.kind {
            Operand::Nil => return f.write_str("nil"),
            Operand::Dot => return f.write_str("."),
            Operand::Bool(flag) => return write!(f, "{flag}"),
            Operand::Number(number) => return write!(f, "{number}"),
            Operand::Text(_, written) => return f.write_str(written),
            Operand::Identifier(name) => return f.write_str(name),
            Operand::Pipe(pipe) => return write!(f, "{pipe}"),
            Operand::Field(fields) => fields,
            Operand::Variable(name, fields) => {
                f.write_str(name)?;
                fields
            }
            Operand::Chain(inner, fields) => {
                write!(f, "{}", Parenthesized(inner))?;
                fields
            }
        };
        fields.iter().try_for_each(|field| write!(f, ".{field}"))
    }
}
