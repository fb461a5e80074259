//! Reports what a render uses to the caller, which sets the limits. Go itself has none, except for the depth of
//! invocations.

use crate::value::Value;

/// `printf` stops at this length, because widths and argument indexes let a short format print gigabytes. A [`Meter`]
/// must reject a value of this size.
pub const FORMATTED_BYTES_MAX: usize = 129 << 20;

/// The memory of one element of a collection, besides its content.
pub const ELEMENT_BYTES: usize = 32;

/// Ends a render that uses too much.
pub trait Meter {
    /// An error ends the render with this message.
    fn check(&self, usage: Usage) -> Result<(), String>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    /// An iteration, an invocation or a function call starts.
    Step,
    /// The output has reached this length.
    Output(usize),
    /// A function has returned a value of this size.
    Value(Size),
    /// The variables and loops, or the arguments of one call, hold this many bytes.
    Held(usize),
}

/// Allows everything.
pub(crate) struct Unlimited;

impl Meter for Unlimited {
    fn check(&self, _: Usage) -> Result<(), String> {
        Ok(())
    }
}

/// The size of a value. A part that occurs twice counts twice, as it does when the value is printed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    bytes: u32,
    depth: u16,
}

impl Size {
    pub fn of_text(bytes: usize) -> Self {
        Self {
            bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
            depth: 0,
        }
    }

    pub fn of_collection(elements: impl IntoIterator<Item = Self>) -> Self {
        elements
            .into_iter()
            .fold(Self::default(), Self::with_element)
    }

    /// The size of this collection with one more element.
    #[must_use]
    pub fn with_element(self, element: Self) -> Self {
        let bytes = element.bytes.saturating_add(ELEMENT_BYTES as u32);
        Self {
            bytes: self.bytes.saturating_add(bytes),
            depth: self.depth.max(element.depth.saturating_add(1)),
        }
    }

    pub fn bytes(self) -> usize {
        self.bytes as usize
    }

    /// Levels of nested collections.
    pub fn depth(self) -> usize {
        self.depth.into()
    }
}

/// The bytes of all values. A value that several variables share counts once.
pub(crate) fn held_bytes<'a>(values: impl Iterator<Item = &'a Value>) -> usize {
    let mut sizes: Vec<(usize, usize)> = values
        .map(|value| (value.address(), value.size().bytes()))
        .collect();
    sizes.sort_unstable();
    sizes.dedup();
    let sizes = sizes.into_iter();
    sizes.fold(0, |sum, (_, bytes)| sum.saturating_add(bytes))
}
