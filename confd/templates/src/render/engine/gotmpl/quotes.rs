//! Pure: Quoting and validation functions for Go templates. Neither confd nor its fork has them; they are named like
//! the Tera filters, in camel case.

use gotemplate::{Failure, Type, Value};

use super::super::quote::{self, InvalidValue, Quote};
use super::arguments::{Arguments, Function, function, string, variadic};

type Result<T = Value> = std::result::Result<T, Failure>;

const ANY: &[Type] = &[Type::Any];

pub(super) const FUNCTIONS: &[Function] = &[
    function("nginxQuote", ANY, |args| quoted(args, quote::nginx)),
    function("haproxyArg", ANY, |args| quoted(args, quote::haproxy)),
    function("shellQuote", ANY, |args| quoted(args, quote::shell)),
    function("yamlQuote", ANY, |args| quoted(args, quote::double_quoted)),
    function("jsonQuote", ANY, |args| quoted(args, quote::double_quoted)),
    function("tomlQuote", ANY, |args| quoted(args, quote::double_quoted)),
    function("mustPort", ANY, |args| quoted(args, quote::must_port)),
    function("mustIP", ANY, |args| quoted(args, quote::must_ip)),
    function("mustCIDR", ANY, |args| quoted(args, quote::must_cidr)),
    function("mustHost", ANY, |args| quoted(args, quote::must_host)),
    function("mustHostPort", ANY, |args| {
        quoted(args, quote::must_hostport)
    }),
    function("mustWord", ANY, |args| quoted(args, quote::must_word)),
    function("mustMatch", &[Type::String, Type::Any], |args| {
        let text = args.display(1);
        quote::must_match(&text, &args.text(0)?)
            .map(string)
            .map_err(invalid_value)
    }),
    variadic("mustInt", &[Type::Any, Type::Int], |args| {
        if args.all().len() > 3 {
            return Err(Failure::new(
                "mustInt takes at most a value, a minimum and a maximum",
            ));
        }
        let bound = |at| args.get(at).map(|_| args.int(at)).transpose();
        let text = args.display(0);
        let number = quote::must_int(&text, bound(1)?, bound(2)?).map_err(invalid_value)?;
        Ok(Value::Int(number))
    }),
];

fn quoted(args: &Arguments<'_>, quote: Quote) -> Result {
    let text = args.display(0);
    quote(&text).map(string).map_err(invalid_value)
}

fn invalid_value(invalid: InvalidValue) -> Failure {
    Failure {
        message: invalid.message,
        hint: invalid.hint.map(str::to_owned),
    }
}
