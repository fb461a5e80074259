//! Parses tokens into syntax trees: one for the file itself and one for each template that it defines.

mod pipe;

use std::collections::BTreeMap;

use crate::fault::{Fault, Stage, line_and_column};
use crate::lexer::{Kind, Token, tokenize};
use crate::node::{Branch, Call, Expression, Invocation, Node, Nodes, Operand, Pipe};
use crate::number::Number;
use crate::quoted::{quote, unquote};
use crate::value::Text;

/// Maximum combined nesting of blocks and parentheses. Go allows 10000 parentheses, but here each level takes up to
/// 12 KiB of a thread's 2 MiB of stack. Real templates stay far below this limit.
const NESTING_MAX: usize = 100;

/// Maximum branches of an `{{if}}` and those around it. As in Go, each `else if` nests inside the previous branch.
const BRANCHES_MAX: usize = 2000;

#[derive(Debug)]
pub(crate) struct Parsed {
    pub(crate) trees: BTreeMap<Text, Nodes>,
    /// In source order.
    pub(crate) calls: Vec<Call>,
}

type Result<T> = std::result::Result<T, Fault>;

/// Parses a file. `is_known` returns whether a function is defined.
pub(crate) fn parse(file: &str, text: &[u8], is_known: &dyn Fn(&str) -> bool) -> Result<Parsed> {
    let tokens = tokenize(text);
    let mut parser = Parser {
        file,
        text,
        tokens: &tokens,
        position: 0,
        furthest: 0,
        is_known,
        variables: vec!["$".to_owned()],
        loops: 0,
        depth: 0,
        branches: 0,
        action_line: 0,
        open: Vec::new(),
        parsed: Parsed {
            trees: BTreeMap::new(),
            calls: Vec::new(),
        },
    };
    parser.file()?;
    Ok(parser.parsed)
}

struct Parser<'a> {
    file: &'a str,
    text: &'a [u8],
    tokens: &'a [Token],
    position: usize,
    /// Index of the furthest token examined. Errors are reported on its line.
    furthest: usize,
    is_known: &'a dyn Fn(&str) -> bool,
    /// The variables in scope.
    variables: Vec<String>,
    /// Number of enclosing `range` loops in the current template.
    loops: usize,
    depth: usize,
    /// Number of `else if` and `else with` in all unclosed blocks.
    branches: usize,
    /// The line on which the current action starts.
    action_line: usize,
    /// Keyword and line of each unclosed block.
    open: Vec<(&'static str, usize)>,
    parsed: Parsed,
}

/// The action that terminates a statement list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Terminator {
    End,
    Else,
}

impl Terminator {
    fn describe(self) -> &'static str {
        match self {
            Self::End => "{{end}}",
            Self::Else => "{{else}}",
        }
    }
}

impl<'a> Parser<'a> {
    fn peek(&mut self) -> &'a Token {
        self.furthest = self.furthest.max(self.position);
        &self.tokens[self.position]
    }

    fn next(&mut self) -> &'a Token {
        let token = self.peek();
        self.position = (self.position + 1).min(self.tokens.len() - 1);
        token
    }

    fn peek_non_space(&mut self) -> &'a Token {
        while self.peek().kind == Kind::Space {
            self.next();
        }
        self.peek()
    }

    fn next_non_space(&mut self) -> &'a Token {
        self.peek_non_space();
        self.next()
    }

    fn bytes(&self, token: &Token) -> &'a [u8] {
        &self.text[token.start..token.end]
    }

    fn string(&self, token: &Token) -> String {
        String::from_utf8_lossy(self.bytes(token)).into_owned()
    }

    fn is_keyword(&self, token: &Token, keyword: &str) -> bool {
        token.kind == Kind::Keyword && self.bytes(token) == keyword.as_bytes()
    }

    fn fault(&self, at: &Token, message: impl Into<String>) -> Fault {
        let line = self.tokens[self.furthest].line;
        let (own_line, column) = line_and_column(self.text, at.start);
        Fault {
            stage: Stage::Parsing,
            file: self.file.to_owned(),
            line,
            column: if own_line == line { column } else { 0 },
            message: message.into(),
            hint: None,
            unknown_function: None,
        }
    }

    fn unexpected(&self, token: &Token, context: &str) -> Fault {
        let Kind::Fault(message) = &token.kind else {
            let display_text = self.describe(token);
            return self.fault(token, format!("unexpected {display_text} in {context}"));
        };
        let mut message = message.clone();
        if self.action_line != 0 && self.action_line != token.line {
            let action = if message.ends_with(" action") {
                ""
            } else {
                " in action"
            };
            let Self {
                file, action_line, ..
            } = self;
            message = format!("{message}{action} started at {file}:{action_line}");
        }
        self.fault(token, message)
    }

    /// Formats a token for an error message: keywords in `<>`, anything else quoted and truncated to ten characters.
    fn describe(&self, token: &Token) -> String {
        let text = self.string(token);
        match token.kind {
            Kind::End => "EOF".to_owned(),
            Kind::Keyword | Kind::Dot => format!("<{text}>"),
            _ if text.len() > 10 => {
                let short: String = text.chars().take(10).collect();
                format!("{}...", quote(short.as_bytes()))
            }
            _ => quote(self.bytes(token)),
        }
    }

    fn expect_right(&mut self, context: &str) -> Result<()> {
        let token = self.next_non_space();
        match token.kind {
            Kind::RightDelimiter => Ok(()),
            _ => Err(self.unexpected(token, context)),
        }
    }

    fn enter_nested(&mut self, token: &Token) -> Result<()> {
        self.depth += 1;
        match self.depth > NESTING_MAX {
            true => Err(self.fault(token, "max expression depth exceeded")),
            false => Ok(()),
        }
    }

    /// Parses the whole file. `define` is allowed only at the top level.
    fn file(&mut self) -> Result<()> {
        let mut nodes = Nodes::new();
        while self.peek().kind != Kind::End {
            let start = self.position;
            if self.next().kind == Kind::LeftDelimiter {
                let keyword = self.next_non_space();
                if self.is_keyword(keyword, "define") {
                    self.definition()?;
                    continue;
                }
            }
            self.position = start;
            let token = &self.tokens[(start + 1).min(self.tokens.len() - 1)];
            match self.statement()? {
                Ok(node) => nodes.push(node),
                Err(stop) => {
                    return Err(self.fault(token, format!("unexpected {}", stop.describe())));
                }
            }
        }
        self.add(self.file.as_bytes().into(), nodes)
    }

    /// Registers a template. An empty definition never replaces a non-empty one.
    fn add(&mut self, name: Text, nodes: Nodes) -> Result<()> {
        let trees = &mut self.parsed.trees;
        if trees.get(&name).is_none_or(is_empty) {
            trees.insert(name, nodes);
        } else if !is_empty(&nodes) {
            let message = format!("template: multiple definition of template {}", quote(&name));
            return Err(self.fault(&self.tokens[self.furthest], message));
        }
        Ok(())
    }

    fn definition(&mut self) -> Result<()> {
        const CONTEXT: &str = "define clause";
        let token = self.next_non_space();
        let name = self.template_name(token, CONTEXT)?;
        self.expect_right(CONTEXT)?;
        let nodes = self.template_body("define", CONTEXT)?;
        self.add(name, nodes)
    }

    fn template_name(&mut self, token: &Token, context: &str) -> Result<Text> {
        match token.kind {
            Kind::Quoted | Kind::Raw => {
                let name = unquote(self.bytes(token));
                let name = name.ok_or_else(|| self.fault(token, "invalid syntax"))?;
                Ok(name.into())
            }
            _ => Err(self.unexpected(token, context)),
        }
    }

    /// Parses the body of a `define` or `block`, which cannot access outer variables.
    fn template_body(&mut self, keyword: &'static str, context: &str) -> Result<Nodes> {
        let variables = std::mem::replace(&mut self.variables, vec!["$".to_owned()]);
        let loops = std::mem::take(&mut self.loops);
        let (nodes, stop) = self.list(keyword)?;
        if stop != Terminator::End {
            let message = format!("unexpected {} in {context}", stop.describe());
            let next = self.peek();
            return Err(self.fault(next, message));
        }
        (self.variables, self.loops) = (variables, loops);
        Ok(nodes)
    }

    /// Statements up to an `{{end}}` or `{{else}}`.
    fn list(&mut self, keyword: &'static str) -> Result<(Nodes, Terminator)> {
        let line = self.tokens[self.position.saturating_sub(1)].line;
        self.open.push((keyword, line));
        let next = self.peek();
        self.enter_nested(next)?;
        let mut nodes = Nodes::new();
        while self.peek_non_space().kind != Kind::End {
            match self.statement()? {
                Ok(node) => nodes.push(node),
                Err(stop) => {
                    self.depth -= 1;
                    self.open.pop();
                    return Ok((nodes, stop));
                }
            }
        }
        let next = self.peek();
        let mut fault = self.fault(next, "unexpected EOF");
        let unclosed = self.open.last();
        fault.hint = unclosed
            .map(|(keyword, line)| format!("{{{{{keyword}}}}} in line {line} has no {{{{end}}}}"));
        Err(fault)
    }

    fn statement(&mut self) -> Result<std::result::Result<Node, Terminator>> {
        let token = self.next_non_space();
        match token.kind {
            Kind::Text => Ok(Ok(Node::Text(self.bytes(token).into()))),
            Kind::LeftDelimiter => {
                self.action_line = token.line;
                let node = self.action();
                self.action_line = 0;
                node
            }
            _ => Err(self.unexpected(token, "input")),
        }
    }

    fn action(&mut self) -> Result<std::result::Result<Node, Terminator>> {
        let token = self.peek_non_space();
        if token.kind != Kind::Keyword {
            return self
                .pipe("command", &Kind::RightDelimiter)
                .map(Node::Action)
                .map(Ok);
        }
        self.next();
        Ok(Ok(match self.bytes(token) {
            b"if" => Node::If(self.control("if")?),
            b"with" => Node::With(self.control("with")?),
            b"range" => Node::Range(self.control("range")?),
            b"break" => self.loop_control(token, "{{break}}", Node::Break)?,
            b"continue" => self.loop_control(token, "{{continue}}", Node::Continue)?,
            b"template" => Node::Template(self.invocation()?),
            b"block" => Node::Template(self.block()?),
            b"end" => {
                self.expect_right("end")?;
                return Ok(Err(Terminator::End));
            }
            b"else" => {
                // Leave the `if` of `{{else if}}` for the enclosing block to consume.
                let next = self.peek_non_space();
                if !self.is_keyword(next, "if") && !self.is_keyword(next, "with") {
                    self.expect_right("else")?;
                }
                return Ok(Err(Terminator::Else));
            }
            _ => {
                self.position -= 1;
                return self
                    .pipe("command", &Kind::RightDelimiter)
                    .map(Node::Action)
                    .map(Ok);
            }
        }))
    }

    fn loop_control(&mut self, token: &Token, display_text: &str, node: Node) -> Result<Node> {
        self.expect_right(display_text)?;
        match self.loops {
            0 => Err(self.fault(token, format!("{display_text} outside {{{{range}}}}"))),
            _ => Ok(node),
        }
    }

    /// Parses an `if`, `with` or `range` with all its branches. Variables declared in it go out of scope at its end.
    fn control(&mut self, keyword: &'static str) -> Result<Branch> {
        let outside = self.variables.len();
        let mut branches: Vec<(Pipe, Nodes)> = Vec::new();
        let mut else_body = Nodes::new();
        loop {
            let pipe = self.pipe(keyword, &Kind::RightDelimiter)?;
            let is_loop = usize::from(keyword == "range");
            self.loops += is_loop;
            let (body, stop) = self.list(keyword)?;
            self.loops -= is_loop;
            branches.push((pipe, body));
            if stop == Terminator::End {
                break;
            }
            let next = self.peek();
            if keyword != "range" && self.is_keyword(next, keyword) {
                self.next();
                self.branches += 1;
                if self.branches >= BRANCHES_MAX {
                    let message =
                        format!("more than {BRANCHES_MAX} branches of one {{{{{keyword}}}}}");
                    return Err(self.fault(next, message));
                }
                continue;
            }
            let (nodes, stop) = self.list(keyword)?;
            if stop != Terminator::End {
                let message = format!("expected end; found {}", stop.describe());
                return Err(self.fault(next, message));
            }
            else_body = nodes;
            break;
        }
        self.variables.truncate(outside);
        self.branches -= branches.len() - 1;
        let mut branches = branches.into_iter().rev();
        let last = branches.next().map(|(pipe, body)| Branch {
            pipe,
            body,
            else_body,
        });
        let outermost = branches.fold(last, |inner, (pipe, body)| {
            let inner = inner.map(|inner| match keyword {
                "with" => Node::With(inner),
                _ => Node::If(inner),
            });
            Some(Branch {
                pipe,
                body,
                else_body: inner.into_iter().collect(),
            })
        });
        let next = self.peek();
        outermost.ok_or_else(|| self.fault(next, "unexpected EOF"))
    }

    fn invocation(&mut self) -> Result<Invocation> {
        const CONTEXT: &str = "template clause";
        let token = self.next_non_space();
        let name = self.template_name(token, CONTEXT)?;
        let pipe = if self.peek_non_space().kind == Kind::RightDelimiter {
            self.next();
            None
        } else {
            Some(self.pipe(CONTEXT, &Kind::RightDelimiter)?)
        };
        Ok(Invocation {
            offset: token.start,
            name,
            pipe,
        })
    }

    /// Parses `{{block}}`, which defines a template and invokes it in place.
    fn block(&mut self) -> Result<Invocation> {
        const CONTEXT: &str = "block clause";
        let token = self.next_non_space();
        let name = self.template_name(token, CONTEXT)?;
        let pipe = self.pipe(CONTEXT, &Kind::RightDelimiter)?;
        let nodes = self.template_body("block", CONTEXT)?;
        self.add(name.clone(), nodes)?;
        Ok(Invocation {
            offset: token.start,
            name,
            pipe: Some(pipe),
        })
    }

    /// Parses a term and the fields that follow it.
    fn operand(&mut self) -> Result<Option<Expression>> {
        let Some(term) = self.term()? else {
            return Ok(None);
        };
        let first = self.peek();
        if first.kind != Kind::Field {
            return Ok(Some(term));
        }
        let mut names = Vec::new();
        while self.peek().kind == Kind::Field {
            let token = self.next();
            names.push(self.string(token)[1..].to_owned());
        }
        let kind = match term.kind {
            Operand::Field(mut fields) => {
                fields.extend(names);
                Operand::Field(fields)
            }
            Operand::Variable(name, _) => Operand::Variable(name, names),
            kind if kind.is_constant() => {
                let display_text = Expression {
                    offset: term.offset,
                    kind,
                };
                let display_text = quote(display_text.to_string().as_bytes());
                return Err(self.fault(first, format!("unexpected . after term {display_text}")));
            }
            kind => {
                let inner = Expression {
                    offset: term.offset,
                    kind,
                };
                Operand::Chain(Box::new(inner), names)
            }
        };
        Ok(Some(Expression {
            offset: first.start,
            kind,
        }))
    }

    fn term(&mut self) -> Result<Option<Expression>> {
        self.peek_non_space();
        let index = self.position;
        let token = self.next();
        let invalid = |message: String| self.fault(token, message);
        let kind = match token.kind {
            Kind::Identifier => {
                let name = self.string(token);
                if !(self.is_known)(&name) {
                    let message = format!("function {} not defined", quote(name.as_bytes()));
                    let mut fault = self.fault(token, message);
                    fault.unknown_function = Some(name);
                    return Err(fault);
                }
                Operand::Identifier(name)
            }
            Kind::Dot => Operand::Dot,
            Kind::Keyword if self.bytes(token) == b"nil" => Operand::Nil,
            Kind::Variable => {
                let name = self.string(token);
                if !self.variables.contains(&name) {
                    let message = format!("undefined variable {}", quote(name.as_bytes()));
                    return Err(self.fault(token, message));
                }
                Operand::Variable(name, Vec::new())
            }
            Kind::Field => Operand::Field(vec![self.string(token)[1..].to_owned()]),
            Kind::Bool => Operand::Bool(self.bytes(token) == b"true"),
            Kind::Character => {
                Operand::Number(Number::character(self.bytes(token)).map_err(invalid)?)
            }
            Kind::Complex => {
                Operand::Number(Number::complex(&self.string(token)).map_err(invalid)?)
            }
            Kind::Number => Operand::Number(Number::parse(&self.string(token)).map_err(invalid)?),
            Kind::Quoted | Kind::Raw => {
                let text = unquote(self.bytes(token));
                let text = text.ok_or_else(|| invalid("invalid syntax".to_owned()))?;
                Operand::Text(text.into(), self.string(token))
            }
            Kind::LeftParen => {
                self.enter_nested(token)?;
                let pipe = self.pipe("parenthesized pipeline", &Kind::RightParen)?;
                self.depth -= 1;
                Operand::Pipe(pipe)
            }
            _ => {
                self.position = index;
                return Ok(None);
            }
        };
        Ok(Some(Expression {
            offset: token.start,
            kind,
        }))
    }
}

/// Whether a template contains only whitespace.
fn is_empty(nodes: &Nodes) -> bool {
    nodes.iter().all(|node| match node {
        Node::Text(text) => String::from_utf8_lossy(text).trim().is_empty(),
        _ => false,
    })
}
