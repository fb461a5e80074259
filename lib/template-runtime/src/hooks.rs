//! Compiles and renders Tera templates under the limits of `limits.rs`.
//! The filters here are the ones that `instrument.rs` inserts; they charge the current render and change no output.

use std::io::{self, Write};

use gotemplate::Size;
use syntax::depth::DEPTH_MAX;
use tera::{Context, Kwargs, State, Tera, TeraResult, Value};

use crate::instrument::{Insertions, condition_filters, instrument};
use crate::limits::{self, Account, Exceeded, charge};

/// Tera's parser takes over 10 KiB of stack for each `elif` in a debug build. A source with more than 32 is compiled on a
/// thread of its own, whose stack holds all that [`crate::check_nesting`] allows.
const INLINE_BRANCHES_MAX: usize = 32;
const PARSER_STACK_BYTES: usize = 64 << 20;

type Reserve = fn(&Value, &Kwargs) -> Result<(), Exceeded>;

/// Tera's filters whose result can be many times larger than their input, each with a check before the call.
pub(crate) const GROWING_FILTERS: [(&str, Reserve); 4] = [
    ("replace", |value, kwargs| {
        let (from, to) = (text_argument(kwargs, "from"), text_argument(kwargs, "to"));
        limits::reserve_replace(value.as_str().unwrap_or_default(), from, to, usize::MAX)
    }),
    ("split", |value, kwargs| {
        limits::reserve_split(
            value.as_str().unwrap_or_default(),
            text_argument(kwargs, "pat"),
        )
    }),
    ("join", |value, kwargs| {
        let count = value.as_array().map_or(0, <[Value]>::len);
        limits::reserve_repeated(0, count, text_argument(kwargs, "sep").len())
    }),
    ("indent", |value, kwargs| {
        let lines = value.as_str().unwrap_or_default().lines().count();
        // Tera's default and maximum.
        let width = kwargs
            .get::<usize>("width")
            .ok()
            .flatten()
            .unwrap_or(4)
            .min(1000);
        limits::reserve_repeated(0, lines, width)
    }),
];

fn text_argument<'k>(kwargs: &'k Kwargs, name: &'k str) -> &'k str {
    kwargs.get::<&str>(name).ok().flatten().unwrap_or_default()
}

/// Adds sources, by name, to `tera`. Each must have passed [`crate::check_nesting`]. The positions of this function's
/// errors refer to the sources; those of a render must be mapped with the returned insertions, one entry per source.
pub fn compile(tera: &mut Tera, sources: &[(&str, &str)]) -> TeraResult<Vec<Insertions>> {
    compile_with_conditions(tera, sources, None)
}

/// Like [`compile`]. A variable that is tested for truth first passes through the filter `condition`.
pub fn compile_with_conditions(
    tera: &mut Tera,
    sources: &[(&str, &str)],
    condition: Option<&str>,
) -> TeraResult<Vec<Insertions>> {
    let is_short = |(_, text): &(&str, &str)| text.matches("elif").count() <= INLINE_BRANCHES_MAX;
    if sources.iter().all(is_short) {
        return add_instrumented(tera, sources, condition);
    }
    std::thread::scope(|scope| {
        let builder = std::thread::Builder::new().stack_size(PARSER_STACK_BYTES);
        let parser = builder.spawn_scoped(scope, || add_instrumented(tera, sources, condition))?;
        parser
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Like [`compile_with_conditions`], for sources that are known to need no limit but that of the output. `additions` gives
/// further insertions for a source, each with its offset.
pub fn compile_trusted(
    tera: &mut Tera,
    sources: &[(&str, &str)],
    condition: Option<&str>,
    additions: impl Fn(&str) -> Vec<(usize, String)>,
) -> TeraResult<Vec<Insertions>> {
    let insert = |(_, text): &(&str, &str)| {
        Insertions::new([condition_filters(text, condition), additions(text)].concat())
    };
    add_with(tera, sources, sources.iter().map(insert).collect())
}

fn add_instrumented(
    tera: &mut Tera,
    sources: &[(&str, &str)],
    condition: Option<&str>,
) -> TeraResult<Vec<Insertions>> {
    tera.clone().add_raw_templates(sources.iter().copied())?;
    let texts: Vec<&str> = sources.iter().map(|(_, text)| *text).collect();
    let (insertions, sites) = instrument(&texts, condition);
    register(tera, sites);
    add_with(tera, sources, insertions)
}

fn add_with(
    tera: &mut Tera,
    sources: &[(&str, &str)],
    insertions: Vec<Insertions>,
) -> TeraResult<Vec<Insertions>> {
    let instrumented = sources.iter().zip(&insertions);
    tera.add_raw_templates(instrumented.map(|((name, text), added)| (*name, added.apply(text))))?;
    Ok(insertions)
}

/// Renders a template that [`compile`] has added. Call this inside [`limits::run`].
pub fn render(tera: &Tera, name: &str, context: &Context) -> TeraResult<Vec<u8>> {
    let mut bytes_max = usize::MAX;
    charge(|account| {
        bytes_max = account.bytes_max();
        Ok(())
    })?;
    let mut output = Output {
        bytes: Vec::new(),
        bytes_max,
    };
    tera.render_to(name, context, &mut output)?;
    Ok(output.bytes)
}

struct Output {
    bytes: Vec<u8>,
    bytes_max: usize,
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        let length = self.bytes.len() + bytes.len();
        if length > self.bytes_max {
            charge(|account| account.check_output(length)).map_err(io::Error::other)?;
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn register(tera: &mut Tera, sites: usize) {
    let step = |account: &mut Account, _: &Value| account.step();
    let write = |account: &mut Account, value: &Value| {
        account.capture(measure(value, DEPTH_MAX).bytes().max(1))
    };
    hook(tera, "__step".to_owned(), step);
    hook(tera, "__write".to_owned(), write);
    hook(tera, "__release".to_owned(), |account, value| {
        account.release(value.as_str().map_or(0, str::len));
        Ok(())
    });
    tera.register_filter("__written", move |value: &Value, _: Kwargs, _: &State| {
        charge(|account| write(account, value))?;
        TeraResult::Ok("")
    });
    tera.register_filter("__text", |bytes: usize, _: Kwargs, _: &State| {
        charge(|account| account.capture(bytes))?;
        TeraResult::Ok("")
    });
    for site in 0..sites {
        hook(tera, format!("__keep{site}"), move |account, value| {
            let size = account.sites.keep(site, value);
            check_site(account, size)
        });
        hook(tera, format!("__item{site}"), move |account, value| {
            let size = account.sites.add_item(site, value);
            check_site(account, size)
        });
    }
    for (name, reserve) in GROWING_FILTERS {
        let filter = move |value: &Value, kwargs: Kwargs, state: &State| {
            reserve(value, &kwargs)?;
            state.call_filter(name, value, kwargs)
        };
        tera.register_filter(format!("__{name}"), filter);
    }
}

/// Registers a filter that returns its input if `check` passes.
fn hook(
    tera: &mut Tera,
    name: String,
    check: impl Fn(&mut Account, &Value) -> Result<(), Exceeded> + Send + Sync + 'static,
) {
    tera.register_filter(name, move |value: Value, _: Kwargs, _: &State| {
        charge(|account| check(account, &value))?;
        TeraResult::Ok(value)
    });
}

fn check_site(account: &mut Account, size: Size) -> Result<(), Exceeded> {
    account.check_value(size)?;
    account.check_held(account.sites.bytes)?;
    account.step()
}

/// The last value of each place in a template that builds one. Their sum stands for the memory in use.
#[derive(Default)]
pub(crate) struct Sites {
    all: Vec<Site>,
    bytes: usize,
}

#[derive(Default)]
struct Site {
    size: Size,
    /// The value is a list comprehension that has not ended.
    is_growing: bool,
    /// The last collection, and the sizes of its elements. A loop that appends to a list would otherwise measure all
    /// earlier elements again in each iteration.
    last: Option<(Value, Vec<Size>)>,
}

impl Sites {
    fn update(&mut self, site: usize, change: impl FnOnce(&mut Site)) -> Size {
        if self.all.len() <= site {
            self.all.resize_with(site + 1, Site::default);
        }
        let site = &mut self.all[site];
        self.bytes -= site.size.bytes();
        change(site);
        self.bytes = self.bytes.saturating_add(site.size.bytes());
        site.size
    }

    fn keep(&mut self, site: usize, value: &Value) -> Size {
        self.update(site, |site| match std::mem::take(&mut site.is_growing) {
            true => {}
            false if value.is_array() || value.is_map() => site.replace(value),
            false => (site.size, site.last) = (measure(value, 0), None),
        })
    }

    fn add_item(&mut self, site: usize, item: &Value) -> Size {
        self.update(site, |site| {
            if !std::mem::replace(&mut site.is_growing, true) {
                (site.size, site.last) = (Size::default(), None);
            }
            site.size = site.size.with_element(measure(item, DEPTH_MAX));
        })
    }
}

impl Site {
    fn replace(&mut self, collection: &Value) {
        let (last, sizes) = self
            .last
            .take()
            .unwrap_or_else(|| (Value::none(), Vec::new()));
        if is_shared(&last, collection) {
            self.last = Some((last, sizes));
            return;
        }
        let mut known = elements(&last).zip(sizes);
        let measured = elements(collection).map(|element| match known.next() {
            Some((old, size)) if is_shared(old, element) => size,
            _ => measure(element, DEPTH_MAX),
        });
        let sizes: Vec<Size> = measured.collect();
        self.size = Size::of_collection(sizes.iter().copied());
        self.last = Some((collection.clone(), sizes));
    }
}

/// Whether both are the same collection in memory.
fn is_shared(one: &Value, other: &Value) -> bool {
    let lists = one.as_array().zip(other.as_array());
    let maps = one.as_map().zip(other.as_map());
    lists.is_some_and(|(one, other)| std::ptr::eq(one, other))
        || maps.is_some_and(|(one, other)| std::ptr::eq(one, other))
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    let values = value.as_map().into_iter().flat_map(|map| map.values());
    value.as_array().unwrap_or_default().iter().chain(values)
}

/// Measures a value down to `depth` levels. A deeper value gets a greater depth than that.
fn measure(value: &Value, depth: usize) -> Size {
    let inner = |element| match depth {
        0 => Size::default(),
        _ => measure(element, depth - 1),
    };
    if let Some(text) = value.as_str() {
        Size::of_text(text.len())
    } else if let Some(list) = value.as_array() {
        Size::of_collection(list.iter().map(inner))
    } else if let Some(map) = value.as_map() {
        Size::of_collection(map.values().map(inner))
    } else {
        Size::default()
    }
}
