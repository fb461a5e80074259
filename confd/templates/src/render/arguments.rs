//! Pure: Finds the calls in a Tera source that have an unknown argument, wherever they stand.
//! Each call is rendered alone with sample values, so the functions themselves remain the only list of their arguments.

use store_client::mirror::Snapshot;

use crate::render::engine::{CompileOptions, Engine as _, Globals, Tera};
use crate::render::tree::{Reader, Scope};
use crate::render::usage::{Finding, calls};

/// The value of each argument that is no literal state.
const SAMPLE: &str = "'up'";

/// Returns only errors.
pub fn findings(source: &str) -> Vec<Finding> {
    let found = calls(source).into_iter().filter_map(|call| {
        let arguments = call.arguments.iter();
        let arguments =
            arguments.map(|(name, value)| format!("{name}={}", value.unwrap_or(SAMPLE)));
        let alone = format!(
            "{}({})",
            call.name,
            arguments.collect::<Vec<_>>().join(", ")
        );
        // A filter looks at its arguments only if the input has the right type.
        let inputs: &[&str] = if call.is_filter {
            &["'' | ", "[] | "]
        } else {
            &[""]
        };
        Some(Finding {
            line: call.line,
            is_error: true,
            text: inputs
                .iter()
                .find_map(|input| wrong_call(&format!("{{{{ {input}{alone} }}}}")))?,
        })
    });
    found.collect()
}

fn wrong_call(source: &str) -> Option<String> {
    let sources = [("call".to_owned(), source.into())].into();
    let template = Tera
        .compile("call", &sources, &CompileOptions { trim_blocks: false })
        .ok()?;
    let reader = Reader::new(Snapshot::from_entries(1, Vec::new()), Scope::new("", &[]));
    let rendered = template.render(reader, &Globals::default());
    let error = rendered.reads.wrong_call.and(rendered.result.err())?;
    Some(
        [error.message]
            .into_iter()
            .chain(error.hint)
            .collect::<Vec<_>>()
            .join("; "),
    )
}
