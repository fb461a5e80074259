//! Pure: The Go template engine, which runs the templates of existing confd setups unchanged. `gotemplate`
//! implements the language; templates are executed with nil data. `functions.rs` has confd's functions and
//! `additions.rs` those of its fork. `consul.rs` has the dialect of consul-template.

mod additions;
mod arguments;
mod consul;
mod functions;
mod json;
mod quotes;
mod records;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

use gotemplate::{Failure, Fault, Function, Functions, Type, Value};
use template_runtime::limits::GoMeter;

use self::arguments::{Arguments, no_frame_error};
pub use self::consul::with_ctmpl_hint;
use super::frame::FrameGuard;
use super::limits::limited;
use super::{
    CompileOptions, Engine, Globals, Location, Rendered, Sources, Template, TemplateError,
};
use crate::render::tree::Reader;

/// Maximum depth of `include`, as in confd's fork.
const INCLUDE_DEPTH_MAX: usize = 10;

#[derive(Debug, Clone, Copy)]
pub struct GoTemplates;

/// The same language with the functions of consul-template.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConsulTemplate;

struct Compiled {
    is_consul: bool,
    name: String,
    files: Arc<Files>,
    names: BTreeSet<String>,
}

type Files = BTreeMap<String, gotemplate::Template>;

impl Engine for GoTemplates {
    fn compile(
        &self,
        name: &str,
        sources: &Sources,
        _: &CompileOptions,
    ) -> Result<Box<dyn Template>, TemplateError> {
        let mut files = Files::new();
        let mut wanted = vec![(name.to_owned(), name.to_owned())];
        while let Some((name, included_by)) = wanted.pop() {
            if files.contains_key(&name) {
                continue;
            }
            let Some(text) = sources.get(&name) else {
                return Err(missing_template(&name, &included_by));
            };
            let file =
                gotemplate::Template::parse(&name, text, FUNCTIONS.clone()).map_err(parse_error)?;
            let includes = file
                .calls()
                .iter()
                .filter(|call| call.function == "include");
            let includes = includes.filter_map(|call| call.argument.clone());
            wanted.extend(includes.map(|inner| (inner, name.clone())));
            files.insert(name, file);
        }
        Ok(Box::new(Compiled {
            is_consul: false,
            name: name.to_owned(),
            names: files.keys().cloned().collect(),
            files: Arc::new(files),
        }))
    }
}

impl Engine for ConsulTemplate {
    fn compile(
        &self,
        name: &str,
        sources: &Sources,
        _: &CompileOptions,
    ) -> Result<Box<dyn Template>, TemplateError> {
        let text = sources
            .get(name)
            .ok_or_else(|| missing_template(name, name))?;
        let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
        let file = gotemplate::Template::parse(name, text, consul::FUNCTIONS.clone());
        let file = file.map_err(|mut fault| {
            if let Some(unknown) = &fault.unknown_function {
                let nearest = syntax::spelling::nearest(unknown, consul_names().into_iter());
                fault.hint = Some(consul::missing_function_hint(unknown, nearest));
            }
            to_template_error(fault)
        })?;
        Ok(Box::new(Compiled {
            is_consul: true,
            name: name.to_owned(),
            names: [name.to_owned()].into(),
            files: Arc::new([(name.to_owned(), file.with_options(consul::OPTIONS))].into()),
        }))
    }
}

fn missing_template(name: &str, included_by: &str) -> TemplateError {
    TemplateError::in_file(included_by, format!("template {name:?} does not exist"))
        .with_hint("templates are looked up below the template directory")
}

/// Converts an error and makes its column 1-based.
fn to_template_error(fault: Fault) -> TemplateError {
    TemplateError {
        location: Location::new(&fault.file, Some((fault.line, fault.column + 1))),
        message: fault.message,
        hint: fault.hint,
    }
}

fn parse_error(fault: Fault) -> TemplateError {
    let suggestion = fault
        .unknown_function
        .as_deref()
        .and_then(|unknown| syntax::spelling::nearest(unknown, names().into_iter()));
    let unknown = fault.unknown_function.as_ref();
    let is_consul = unknown.is_some_and(|name| consul::FUNCTIONS.contains_key(name));
    let error = to_template_error(fault);
    match suggestion {
        Some(suggestion) if is_consul => error.with_hint(format!(
            "did you mean {suggestion:?}? Or, {}",
            consul::ENGINE_HINT
        )),
        None if is_consul => error.with_hint(consul::ENGINE_HINT),
        Some(suggestion) => error.with_hint(format!("did you mean {suggestion:?}?")),
        None => error,
    }
}

/// The names that a template may call.
pub(super) fn names() -> Vec<&'static str> {
    let ours = FUNCTIONS.keys().map(String::as_str);
    ours.chain(gotemplate::Template::builtins()).collect()
}

/// Like [`names`], for consul-template's dialect.
pub(super) fn consul_names() -> Vec<&'static str> {
    let ours = consul::FUNCTIONS.keys().map(String::as_str);
    ours.chain(gotemplate::Template::builtins()).collect()
}

/// All template functions except Go's built-ins.
static FUNCTIONS: LazyLock<Arc<Functions>> = LazyLock::new(|| {
    let tables = functions::FUNCTIONS
        .iter()
        .chain(additions::FUNCTIONS)
        .chain(quotes::FUNCTIONS)
        .chain(records::FUNCTIONS);
    let mut all: Functions = tables
        .map(|function| (function.name.to_owned(), callable(*function)))
        .collect();
    let include = Function::new(&[Type::String, Type::Any], include);
    all.insert("include".to_owned(), include.variadic());
    Arc::new(all)
});

fn callable(function: arguments::Function) -> Function {
    let body = move |values: &[Value]| (function.call)(&Arguments::new(values));
    let callable = Function::new(function.parameters, body);
    match function.is_variadic {
        true => callable.variadic(),
        false => callable,
    }
}

/// The state of the render on this thread.
struct RenderState {
    files: Arc<Files>,
    /// The include stack, with the current file last.
    open: Vec<String>,
    /// The first error in an included file. Errors propagate outwards, so this one is the root cause.
    failed: Option<Fault>,
    scratch: consul::Scratch,
}

thread_local! {
    static STATE: RefCell<Option<RenderState>> = const { RefCell::new(None) };
}

fn with_state<T>(call: impl FnOnce(&mut RenderState) -> Result<T, Failure>) -> Result<T, Failure> {
    STATE.with_borrow_mut(|state| call(state.as_mut().ok_or_else(no_frame_error)?))
}

fn include(values: &[Value]) -> Result<Value, Failure> {
    let arguments = Arguments::new(values);
    let name = &*arguments.text(0)?;
    if values.len() > 2 {
        return Err(Failure::new("include takes a name and one value"));
    }
    let files = with_state(|progress| {
        if !progress.files.contains_key(name) {
            return Err(arguments::error_with_hint(
                format!("unknown template {name:?}"),
                "the name of an included template must be a string literal",
            ));
        }
        if progress.open.iter().any(|open| open == name) {
            return Err(Failure::new(format!("template {name:?} includes itself")));
        }
        if progress.open.len() > INCLUDE_DEPTH_MAX {
            return Err(Failure::new(format!(
                "includes are nested more than {INCLUDE_DEPTH_MAX} levels deep"
            )));
        }
        progress.open.push(name.to_owned());
        Ok(progress.files.clone())
    })?;
    leave(execute(&files, name, arguments.value(1).clone()))
}

/// consul-template's `executeTemplate`: the output of a `define` block as a value.
fn execute_defined(values: &[Value]) -> Result<Value, Failure> {
    let arguments = Arguments::new(values);
    let name = &*arguments.text(0)?;
    if values.len() > 2 {
        return Err(Failure::new("executeTemplate takes a name and one value"));
    }
    let files = with_state(|state| {
        if state.open.len() > INCLUDE_DEPTH_MAX {
            return Err(Failure::new(format!(
                "calls are nested more than {INCLUDE_DEPTH_MAX} levels deep"
            )));
        }
        state.open.push(name.to_owned());
        Ok(state.files.clone())
    })?;
    let data = arguments.value(1);
    let result = files
        .values()
        .find_map(|file| file.render_defined(name.as_bytes(), data.clone(), &GoMeter));
    leave(result.ok_or_else(|| format!("template {name:?} is not defined"))?)
}

/// Ends the innermost open template.
fn leave(result: Result<Vec<u8>, Fault>) -> Result<Value, Failure> {
    STATE.with_borrow_mut(|progress| {
        if let Some(progress) = progress {
            progress.open.pop();
            if let Err(fault) = &result {
                progress.failed.get_or_insert_with(|| fault.clone());
            }
        }
    });
    result
        .map(Value::from)
        .map_err(|fault| Failure::new(fault.message))
}

fn execute(files: &Files, name: &str, data: Value) -> Result<Vec<u8>, Fault> {
    match files.get(name) {
        Some(file) => file.render_metered(data, &GoMeter),
        // Unreachable: callers pass only names of compiled files.
        None => Ok(Vec::new()),
    }
}

impl Compiled {
    fn execute(&self, reader: Reader, globals: &Globals) -> Rendered {
        let slot = FrameGuard::enter(reader, globals.clone());
        STATE.set(Some(RenderState {
            files: self.files.clone(),
            open: vec![self.name.clone()],
            failed: None,
            scratch: consul::Scratch::default(),
        }));
        let result = execute(&self.files, &self.name, Value::Nil);
        let failed = STATE.take().and_then(|progress| progress.failed);
        let seen = slot.empty();
        let result = result.map_err(|fault| to_template_error(failed.unwrap_or(fault)));
        // A missing key shows that the template uses the functions of its engine.
        match self.is_consul || seen.missing_key.is_some() {
            true => Rendered::new(result, seen),
            false => Rendered::new(result.map_err(with_ctmpl_hint), seen),
        }
    }
}

impl Template for Compiled {
    fn render(&self, reader: Reader, globals: &Globals) -> Rendered {
        limited(globals, || self.execute(reader, globals))
    }

    fn files(&self) -> &BTreeSet<String> {
        &self.names
    }
}

#[cfg(test)]
#[path = "gotmpl_tests.rs"]
mod tests;
