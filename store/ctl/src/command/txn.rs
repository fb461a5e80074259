//! `txn`: reads comparisons and two lists of operations from stdin, each ended by an empty line, and sends them as one
//! transaction. Operations are parsed with the flags of `get`, `put` and `del`.

use std::io::BufRead;

use clap::{ArgAction, Args, Parser, Subcommand};
use store_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::{Compare, RequestOp, TxnRequest};

use super::tokenize::{split_args, string};
use super::{kv, with_timeout};
use crate::cmdline;
use crate::failure::Failure;
use crate::flags::{Globals, go_bool};
use crate::format::{CommandOutput, Printer};

/// `txn`
#[derive(Debug, Args)]
pub(crate) struct Txn {
    args: Vec<String>,
    /// Prompt for each part of the transaction
    #[arg(short, long, value_name = "BOOL", default_value = "false", num_args = 0..=1, require_equals = true,
          default_missing_value = "true", value_parser = go_bool, action = ArgAction::Set)]
    interactive: bool,
}

impl Txn {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        if !self.args.is_empty() {
            return Err(Failure::bad_arguments(
                "txn command does not accept argument",
            ));
        }
        let request = self.request(&mut agent::input::lines())?;
        globals.check_request_size(&request)?;
        let done = with_timeout(globals, kv::client(globals).await?.txn(request)).await?;
        printer.print(&CommandOutput::Txn(done))
    }

    fn request(&self, input: &mut impl BufRead) -> Result<TxnRequest, Failure> {
        let print_prompt = |prompt: &str| {
            if self.interactive {
                println!("{prompt}");
            }
        };
        print_prompt("compares:");
        let compare = paragraph(input, comparison)?;
        print_prompt("success requests (get, put, del):");
        let success = paragraph(input, operation)?;
        print_prompt("failure requests (get, put, del):");
        let failure = paragraph(input, operation)?;
        Ok(TxnRequest {
            compare,
            success,
            failure,
        })
    }
}

/// Parses lines up to the next empty line.
fn paragraph<T>(
    input: &mut impl BufRead,
    parse: impl Fn(&[u8]) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let mut parsed = Vec::new();
    loop {
        let mut line = Vec::new();
        let read = input
            .read_until(b'\n', &mut line)
            .map_err(|cause| Failure::invalid_input(format!("stdin: {cause}")))?;
        // Require the empty line, so that a truncated transaction is never sent.
        if read == 0 || !line.ends_with(b"\n") {
            return Err(Failure::invalid_input("EOF"));
        }
        let line = line.trim_ascii();
        if line.is_empty() {
            return Ok(parsed);
        }
        parsed.push(parse(line)?);
    }
}

/// `mod("key") > "0"`
fn comparison(line: &[u8]) -> Result<Compare, Failure> {
    let displayed = String::from_utf8_lossy(line);
    let malformed = || Failure::invalid_input(format!("malformed comparison: {displayed}"));
    let invalid = || Failure::invalid_input(format!("invalid txn compare request: {displayed}"));
    let open = line.iter().position(|byte| *byte == b'(');
    let (target, rest) = line.split_at(open.ok_or_else(malformed)?);
    let (key, rest) = string(rest[1..].trim_ascii_start()).ok_or_else(malformed)?;
    let rest = rest.trim_ascii_start().strip_prefix(b")");
    let rest = rest.ok_or_else(malformed)?.trim_ascii();
    let end = rest.iter().position(u8::is_ascii_whitespace);
    let (operator, operand) = rest.split_at(end.unwrap_or(rest.len()));
    let result = match operator {
        b"=" => CompareResult::Equal,
        b"!=" => CompareResult::NotEqual,
        b"<" => CompareResult::Less,
        b">" => CompareResult::Greater,
        _ => return Err(malformed()),
    };
    let (operand, _) = string(operand.trim_ascii()).ok_or_else(malformed)?;
    let text = String::from_utf8_lossy(&operand).into_owned();
    let number = || text.parse::<i64>().map_err(|_| invalid());
    let target = String::from_utf8_lossy(target);
    let (target, union) = match target.trim() {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "c" | "create" => (
            CompareTarget::Create,
            TargetUnion::CreateRevision(number()?),
        ),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(operand.into())),
        "lease" => {
            let lease = i64::from_str_radix(&text, 16).map_err(|_| invalid())?;
            (CompareTarget::Lease, TargetUnion::Lease(lease))
        }
        other => {
            return Err(Failure::invalid_input(format!(
                "malformed comparison: {displayed} (unknown target {other})"
            )));
        }
    };
    Ok(Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(union),
        ..Compare::default()
    })
}

/// A line of a transaction, read as a command line.
#[derive(Debug, Parser)]
struct Line {
    #[command(subcommand)]
    operation: Operation,
}

#[derive(Debug, Subcommand)]
enum Operation {
    Get(kv::Get),
    Put(kv::Put),
    Del(kv::Del),
}

fn operation(line: &[u8]) -> Result<RequestOp, Failure> {
    let displayed = String::from_utf8_lossy(line);
    let invalid = || Failure::invalid_input(format!("invalid txn request: {displayed}"));
    let args = split_args(line).ok_or_else(invalid)?;
    let line = cmdline::read::<Line>(args).map_err(|_| invalid())?;
    let request = match line.operation {
        Operation::Get(get) => Request::RequestRange(get.request()?),
        // Stdin carries the transaction, so it cannot also supply a value.
        Operation::Put(put) => Request::RequestPut(put.request(|| Err(invalid()))?),
        Operation::Del(del) => Request::RequestDeleteRange(del.request()?),
    };
    Ok(RequestOp {
        request: Some(request),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_has_a_target_a_key_an_operator_and_a_value() {
        let compare = comparison(br#"mod("a") > "7""#).expect("well formed");
        assert_eq!(compare.key, "a");
        assert_eq!(compare.target_union, Some(TargetUnion::ModRevision(7)));
        assert_eq!(compare.result(), CompareResult::Greater);
        for wrong in [
            "foo",
            r#"foo("a") = "1""#,
            r#"mod("a") = "x""#,
            r#"value("a") ! "1""#,
            "value(a) = 1",
        ] {
            assert!(comparison(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_incomplete_transaction_is_refused() {
        let txn = Txn {
            args: Vec::new(),
            interactive: false,
        };
        assert!(txn.request(&mut "\nput a 1\n".as_bytes()).is_err());
        let whole = txn
            .request(&mut "\nput a 1\n\n\n".as_bytes())
            .expect("whole");
        assert_eq!(whole.success.len(), 1);
        // Keys and values are bytes, and flags may be at any position.
        let input = b"value(\"\xff\") = \"\\xfe\"\n\nput \xff '\xfe x' --prev-kv --prev-kv\nd --prefix \xff\n\n\n";
        let whole = txn.request(&mut &input[..]).expect("whole");
        assert_eq!(whole.compare[0].key, &b"\xff"[..]);
        let Some(Request::RequestPut(put)) = &whole.success[0].request else {
            panic!("{whole:?}");
        };
        assert_eq!(
            (&put.key[..], &put.value[..]),
            (&b"\xff"[..], &b"\xfe x"[..])
        );
    }
}
