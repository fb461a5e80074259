//! Executes the syntax tree of a template and collects the output.
//!
//! Active blocks and templates are kept on an explicit stack instead of the thread's stack, so a template can recurse
//! as deeply as in Go.

use crate::evaluation::{ErrorContext, Scope, TypedValue};
use crate::fault::Fault;
use crate::meter::{Meter, Usage, held_bytes};
use crate::node::{Branch, Invocation, Node, Nodes};
use crate::printer::{print_action, print_value};
use crate::template::Template;
use crate::value::{List, Text, Type, Value};

/// Maximum depth of template invocations, as in Go.
const DEPTH_MAX: usize = 100_000;

/// The variables are added up after functions have returned 16 MiB. That takes time in proportion to the depth.
const RETURNED_BYTES_MAX: usize = 16 << 20;

type Result<T> = std::result::Result<T, Fault>;

/// A statement list that is being executed.
struct Frame<'t> {
    nodes: &'t [Node],
    next: usize,
    dot: TypedValue,
    /// Length of the variable stack to restore when the frame ends.
    variables: usize,
    kind: FrameKind<'t>,
}

enum FrameKind<'t> {
    Block,
    Loop(Loop<'t>),
    /// The name of the calling template and the index of its first variable.
    Template(&'t [u8], usize),
}

/// The state of a `range` loop.
struct Loop<'t> {
    branch: &'t Branch,
    /// The value that `items` came from.
    source: Value,
    items: Items,
    next: usize,
    /// Length of the variable stack at the start of each iteration.
    variables: usize,
}

enum Items {
    List(List),
    Map(Vec<(Text, Value)>, &'static Type),
    /// Counts up from 0. The numbers have the type of the `Value`.
    Count(usize, Value),
}

impl Items {
    fn len(&self) -> usize {
        match self {
            Self::List(list) => list.items().len(),
            Self::Map(items, _) => items.len(),
            Self::Count(count, _) => *count,
        }
    }

    /// Returns the index or key, and the element.
    fn get(&self, at: usize) -> (TypedValue, TypedValue) {
        let number = i64::try_from(at).unwrap_or(i64::MAX);
        match self {
            Self::List(list) => (
                TypedValue::new(Value::Int(number)),
                TypedValue::element(list.items()[at].clone(), list.element),
            ),
            Self::Map(items, element) => (
                TypedValue::new(Value::String(items[at].0.clone())),
                TypedValue::element(items[at].1.clone(), element),
            ),
            Self::Count(_, prototype) => {
                let value = match prototype {
                    Value::Sized(width, _) => Value::Sized(*width, number),
                    Value::Object(object) => object.with_number(number),
                    _ => Value::Int(number),
                };
                (TypedValue::new(value.clone()), TypedValue::new(value))
            }
        }
    }
}

/// Executes one template. The top-level one is named after the file.
pub(crate) fn run(
    template: &Template,
    name: &[u8],
    data: Value,
    meter: &dyn Meter,
) -> Result<Vec<u8>> {
    let nodes: &[Node] = template.trees.get(name).map_or(&[], Nodes::as_slice);
    let data = TypedValue::new(data);
    let mut executor = Executor {
        scope: Scope {
            template,
            name,
            variables: vec![("$", data.clone())],
            variables_start: 0,
            error_context: ErrorContext::new(0, &""),
            meter,
            returned_bytes: 0,
        },
        frames: vec![Frame {
            nodes,
            next: 0,
            dot: data,
            variables: 0,
            kind: FrameKind::Block,
        }],
        depth: 0,
        out: Vec::new(),
    };
    while let Some(node) = executor.next()? {
        executor.step(node)?;
        executor.check_memory()?;
    }
    Ok(executor.out)
}

struct Executor<'t> {
    scope: Scope<'t>,
    frames: Vec<Frame<'t>>,
    /// Current depth of template invocations.
    depth: usize,
    out: Vec<u8>,
}

impl<'t> Executor<'t> {
    /// Pops finished frames and returns the next statement, or `None` when execution is complete.
    fn next(&mut self) -> Result<Option<&'t Node>> {
        while let Some(frame) = self.frames.last_mut() {
            if let Some(node) = frame.nodes.get(frame.next) {
                frame.next += 1;
                return Ok(Some(node));
            }
            if !self.next_iteration()? {
                self.pop_frame();
            }
        }
        Ok(None)
    }

    fn check_memory(&mut self) -> Result<()> {
        self.scope.check(Usage::Output(self.out.len()))?;
        if self.scope.returned_bytes < RETURNED_BYTES_MAX {
            return Ok(());
        }
        self.scope.returned_bytes = 0;
        let variables = self.scope.variables.iter().map(|(_, typed)| &typed.value);
        let frames = self.frames.iter().map(|frame| match &frame.kind {
            FrameKind::Loop(range_loop) => &range_loop.source,
            _ => &frame.dot.value,
        });
        self.scope
            .check(Usage::Held(held_bytes(variables.chain(frames))))
    }

    /// Pops the innermost frame.
    fn pop_frame(&mut self) {
        let Some(frame) = self.frames.pop() else {
            return;
        };
        self.scope.variables.truncate(frame.variables);
        if let FrameKind::Template(name, variables_start) = frame.kind {
            (self.scope.name, self.scope.variables_start) = (name, variables_start);
            self.depth -= 1;
        }
    }

    /// Starts the next iteration of the innermost frame. Returns false if it is not a loop or has no items left.
    fn next_iteration(&mut self) -> Result<bool> {
        let Some(frame) = self.frames.last_mut() else {
            return Ok(false);
        };
        let FrameKind::Loop(range_loop) = &mut frame.kind else {
            return Ok(false);
        };
        self.scope.variables.truncate(range_loop.variables);
        if range_loop.next == range_loop.items.len() {
            return Ok(false);
        }
        self.scope.check(Usage::Step)?;
        let (key, element) = range_loop.items.get(range_loop.next);
        range_loop.next += 1;
        frame.next = 0;
        frame.dot = element.clone();
        let pipe = &range_loop.branch.pipe;
        let values = match pipe.variables.len() {
            2 => vec![key, element],
            _ => vec![element],
        };
        let first = range_loop.variables - pipe.variables.len().min(range_loop.variables);
        for (at, (name, value)) in pipe.variables.iter().zip(values).enumerate() {
            if pipe.assigns {
                self.scope.assign(name, value)?;
            } else {
                self.scope.variables[first + at].1 = value;
            }
        }
        Ok(true)
    }

    fn push(&mut self, nodes: &'t [Node], dot: TypedValue, variables: usize, kind: FrameKind<'t>) {
        self.frames.push(Frame {
            nodes,
            next: 0,
            dot,
            variables,
            kind,
        });
    }

    fn step(&mut self, node: &'t Node) -> Result<()> {
        let dot = match self.frames.last() {
            Some(frame) => frame.dot.clone(),
            None => return Ok(()),
        };
        let variables = self.scope.variables.len();
        match node {
            Node::Text(text) => self.out.extend(&**text),
            Node::Action(pipe) => {
                let value = self.scope.eval_pipe(&dot, pipe)?;
                if pipe.variables.is_empty() {
                    self.out.extend(print_action(&value.value));
                }
            }
            Node::If(branch) => {
                let value = self.scope.eval_pipe(&dot, &branch.pipe)?;
                let nodes = match value.value.is_true() {
                    true => &branch.body,
                    false => &branch.else_body,
                };
                self.push(nodes, dot, variables, FrameKind::Block);
            }
            Node::With(branch) => {
                let value = self.scope.eval_pipe(&dot, &branch.pipe)?;
                let (nodes, dot) = match value.value.is_true() {
                    true => (&branch.body, value),
                    false => (&branch.else_body, dot),
                };
                self.push(nodes, dot, variables, FrameKind::Block);
            }
            Node::Range(branch) => self.range(branch, dot, variables)?,
            Node::Template(invocation) => self.invoke(invocation, &dot)?,
            Node::Break => self.exit_iteration(true),
            Node::Continue => self.exit_iteration(false),
        }
        Ok(())
    }

    fn range(&mut self, branch: &'t Branch, dot: TypedValue, variables: usize) -> Result<()> {
        let value = self.scope.eval_pipe(&dot, &branch.pipe)?.value.pointee();
        let items = self.items(&value, branch.pipe.variables.len())?;
        if items.len() == 0 {
            self.push(&branch.else_body, dot, variables, FrameKind::Block);
            return Ok(());
        }
        let range_loop = Loop {
            branch,
            source: value,
            items,
            next: 0,
            variables: self.scope.variables.len(),
        };
        self.push(&branch.body, dot, variables, FrameKind::Loop(range_loop));
        self.next_iteration().map(|_| ())
    }

    fn items(&self, value: &Value, variables: usize) -> Result<Items> {
        match value {
            Value::Nil => return Ok(Items::Count(0, Value::Nil)),
            Value::List(list) => return Ok(Items::List(list.clone())),
            Value::Map(map) => {
                let entries = map.entries().iter();
                let entries = entries.map(|(key, value)| (key.clone(), value.clone()));
                return Ok(Items::Map(entries.collect(), map.element));
            }
            _ => {}
        }
        let message = match value.integer() {
            Some(number) if variables < 2 => {
                let count = usize::try_from(number).unwrap_or(0);
                return Ok(Items::Count(count, value.clone()));
            }
            Some(_) => "can't use % to iterate over more than one variable",
            None => "range can't iterate over %",
        };
        let value = String::from_utf8_lossy(&print_value(value)).into_owned();
        Err(self.scope.fault(message.replacen('%', &value, 1)))
    }

    fn invoke(&mut self, invocation: &'t Invocation, dot: &TypedValue) -> Result<()> {
        self.scope.error_context = ErrorContext::new(invocation.offset, invocation);
        let Some((name, nodes)) = self.scope.template.trees.get_key_value(&invocation.name) else {
            let name = crate::quoted::quote(&invocation.name);
            return Err(self.scope.fault(format!("template {name} not defined")));
        };
        self.scope.check(Usage::Step)?;
        if self.depth == DEPTH_MAX {
            let message = format!("exceeded maximum template depth ({DEPTH_MAX})");
            return Err(self.scope.fault(message));
        }
        let dot = match &invocation.pipe {
            Some(pipe) => self.scope.eval_pipe(dot, pipe)?,
            None => TypedValue::default(),
        };
        // Variables declared by the pipeline belong to the calling template.
        let variables = self.scope.variables.len();
        let kind = FrameKind::Template(self.scope.name, self.scope.variables_start);
        self.depth += 1;
        self.scope.variables.push(("$", dot.clone()));
        (self.scope.name, self.scope.variables_start) = (name, variables);
        self.push(nodes, dot, variables, kind);
        Ok(())
    }

    /// Ends the current iteration of the innermost loop (`continue`), or with `is_break` the loop itself (`break`).
    fn exit_iteration(&mut self, is_break: bool) {
        while let Some(frame) = self.frames.last_mut() {
            if let FrameKind::Loop(range_loop) = &mut frame.kind {
                frame.next = frame.nodes.len();
                if is_break {
                    range_loop.next = range_loop.items.len();
                }
                return;
            }
            self.pop_frame();
        }
    }
}
