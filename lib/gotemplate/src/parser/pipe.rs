//! Parses a pipeline: its variable declarations and its commands.

use super::{Parser, Result};
use crate::lexer::{Kind, Token};
use crate::node::{Call, Command, Operand, Pipe};

impl Parser<'_> {
    pub(super) fn pipe(&mut self, context: &str, end: &Kind) -> Result<Pipe> {
        let first = self.peek_non_space();
        let mut pipe = Pipe {
            offset: first.start,
            variables: Vec::new(),
            assigns: false,
            commands: Vec::new(),
        };
        self.declarations(&mut pipe, context)?;
        loop {
            let token = self.peek_non_space();
            if token.kind == *end {
                self.next();
                self.check(&pipe, context, token)?;
                return Ok(pipe);
            }
            let begins_command = matches!(
                token.kind,
                Kind::Bool
                    | Kind::Character
                    | Kind::Complex
                    | Kind::Dot
                    | Kind::Field
                    | Kind::Identifier
                    | Kind::Number
                    | Kind::Raw
                    | Kind::Quoted
                    | Kind::Variable
                    | Kind::LeftParen
            );
            if !begins_command && !self.is_keyword(token, "nil") {
                self.next();
                return Err(self.unexpected(token, context));
            }
            let command = self.command()?;
            pipe.commands.push(command);
        }
    }

    /// Parses `$x :=` or `$x =`. A `range` may have two variables, separated by a comma.
    fn declarations(&mut self, pipe: &mut Pipe, context: &str) -> Result<()> {
        loop {
            let start = self.position;
            let token = self.peek_non_space();
            if token.kind != Kind::Variable {
                return Ok(());
            }
            self.next();
            let next = self.peek_non_space();
            let is_comma = next.kind == Kind::Punctuation && self.bytes(next) == b",";
            if !is_comma && !matches!(next.kind, Kind::Assign | Kind::Declare) {
                self.position = start;
                return Ok(());
            }
            self.next();
            let name = self.string(token);
            self.variables.push(name.clone());
            pipe.variables.push(name);
            if !is_comma {
                pipe.assigns = next.kind == Kind::Assign;
                return Ok(());
            }
            if context != "range" || pipe.variables.len() > 1 {
                return Err(self.fault(token, format!("too many declarations in {context}")));
            }
            if !matches!(
                self.peek_non_space().kind,
                Kind::Variable | Kind::RightDelimiter | Kind::RightParen
            ) {
                return Err(self.fault(token, "range can only initialize variables"));
            }
        }
    }

    fn check(&self, pipe: &Pipe, context: &str, end: &Token) -> Result<()> {
        if pipe.commands.is_empty() {
            return Err(self.fault(end, format!("missing value for {context}")));
        }
        for (at, command) in pipe.commands.iter().enumerate().skip(1) {
            if command.operands[0].kind.is_constant() {
                let stage = at + 1;
                let message = format!("non executable command in pipeline stage {stage}");
                return Err(self.fault(end, message));
            }
        }
        Ok(())
    }

    fn command(&mut self) -> Result<Command> {
        let offset = self.peek_non_space().start;
        let mut operands = Vec::new();
        loop {
            if let Some(operand) = self.operand()? {
                operands.push(operand);
            }
            let token = self.next();
            match token.kind {
                Kind::Space => {}
                Kind::Pipe => break,
                Kind::RightDelimiter | Kind::RightParen => {
                    self.position -= 1;
                    break;
                }
                _ => return Err(self.unexpected(token, "operand")),
            }
        }
        if let Some(Operand::Identifier(function)) = operands.first().map(|head| &head.kind) {
            let argument = operands.get(1).and_then(|head| match &head.kind {
                Operand::Text(text, _) => String::from_utf8(text.to_vec()).ok(),
                _ => None,
            });
            self.parsed.calls.push(Call {
                function: function.clone(),
                argument,
            });
        }
        Ok(Command { offset, operands })
    }
}
