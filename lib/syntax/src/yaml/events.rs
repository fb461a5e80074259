//! The structure of a YAML text, one event at a time. `serde_yaml` holds all events of a document before it shows the
//! first, so this calls the parser that it is built on. Both then agree on what a text contains.

#![expect(unsafe_code, reason = "the parser has only a C-style interface")]

use std::ffi::CStr;
use std::mem::MaybeUninit;
use std::ops::ControlFlow;

use libyaml_rs as parser;

pub(super) enum Event<'a> {
    Document,
    /// `bytes` is the length of its text and tag.
    Scalar {
        anchor: Option<&'a CStr>,
        bytes: usize,
    },
    /// The start of a list or mapping. `bytes` is the length of its tag.
    Open {
        anchor: Option<&'a CStr>,
        bytes: usize,
    },
    Close,
    Alias(&'a CStr),
}

/// Passes each event with its line to `visit`, until that breaks, the text ends, or its syntax is invalid.
pub(super) fn read<T>(
    text: &str,
    mut visit: impl FnMut(usize, Event<'_>) -> ControlFlow<T>,
) -> Option<T> {
    let mut state = MaybeUninit::<parser::yaml_parser_t>::uninit();
    let state = state.as_mut_ptr();
    // SAFETY: the state is initialized before its use and does not move. `text` outlives it.
    unsafe {
        if parser::yaml_parser_initialize(state).fail {
            return None;
        }
        parser::yaml_parser_set_encoding(state, parser::YAML_UTF8_ENCODING);
        parser::yaml_parser_set_input_string(state, text.as_ptr(), text.len() as u64);
    }
    let mut flow = ControlFlow::Continue(());
    let mut has_ended = false;
    while flow.is_continue() && !has_ended {
        let mut event = MaybeUninit::<parser::yaml_event_t>::uninit();
        // SAFETY: a successful call initializes the event. `visit` cannot keep a reference to it, and it is freed once.
        unsafe {
            if parser::yaml_parser_parse(state, event.as_mut_ptr()).fail {
                break;
            }
            let raw = event.assume_init_ref();
            has_ended = raw.type_ == parser::YAML_STREAM_END_EVENT;
            if let Some(event) = convert(raw) {
                flow = visit(raw.start_mark.line as usize + 1, event);
            }
            parser::yaml_event_delete(event.as_mut_ptr());
        }
    }
    // SAFETY: the state is initialized, and not used again.
    unsafe { parser::yaml_parser_delete(state) };
    flow.break_value()
}

/// # Safety
/// The parser has filled `event`, and it has not been freed.
unsafe fn convert(event: &parser::yaml_event_t) -> Option<Event<'_>> {
    // SAFETY: the type selects the union's field. Anchors and tags are null, or C strings that the event owns.
    unsafe {
        let name = |start: *mut u8| (!start.is_null()).then(|| CStr::from_ptr(start.cast()));
        let length = |tag| name(tag).map_or(0, CStr::count_bytes);
        let data = &event.data;
        Some(match event.type_ {
            parser::YAML_DOCUMENT_START_EVENT => Event::Document,
            parser::YAML_SCALAR_EVENT => Event::Scalar {
                anchor: name(data.scalar.anchor),
                bytes: data.scalar.length as usize + length(data.scalar.tag),
            },
            parser::YAML_SEQUENCE_START_EVENT => Event::Open {
                anchor: name(data.sequence_start.anchor),
                bytes: length(data.sequence_start.tag),
            },
            parser::YAML_MAPPING_START_EVENT => Event::Open {
                anchor: name(data.mapping_start.anchor),
                bytes: length(data.mapping_start.tag),
            },
            parser::YAML_SEQUENCE_END_EVENT | parser::YAML_MAPPING_END_EVENT => Event::Close,
            parser::YAML_ALIAS_EVENT => Event::Alias(name(data.alias.anchor)?),
            _ => return None,
        })
    }
}
