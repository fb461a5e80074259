//! Reads an untrusted bbolt file.
//!
//! The reader checks that each page lies within the file and carries its own id, that elements lie within the page
//! without overlap, that keys ascend across the bucket, and that it visits no more pages than the file has. So cycles
//! terminate, memory use stays below the file size, and no value is returned twice.

use std::io;

use crate::page::{
    BUCKET_BYTES, ELEMENT_BYTES, HEAD_BYTES, META_BYTES, Meta, MetaError, PageHeader, flag, u32_at,
    u64_at,
};
use crate::source::Source;

/// Page sizes, as powers of two, at which to look for the second meta page if the first is damaged. bbolt does the
/// same.
const PAGE_BYTES_TRIED: std::ops::RangeInclusive<u32> = 9..=16;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TreeError {
    #[error("not a bbolt file")]
    NotBolt,
    /// bbolt writes numbers in the machine's native byte order.
    #[error("the file is big-endian, expected little-endian")]
    ByteOrder,
    #[error("unsupported bbolt format version {found}, expected 2")]
    Version { found: u32 },
    #[error("neither meta page has a valid checksum and page size")]
    Meta,
    #[error("truncated after {found} bytes, expected {expected}")]
    Truncated {
        /// The size according to the meta page.
        expected: u64,
        found: u64,
    },
    /// A page is malformed.
    #[error("expected {expected} in page {page}")]
    Damaged { page: u64, expected: &'static str },
    #[error("read the file")]
    Io(#[from] io::Error),
}

/// An open file.
#[derive(Debug)]
pub struct Tree<S> {
    source: S,
    meta: Meta,
}

/// A bucket: sorted pairs under a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bucket {
    pub name: Vec<u8>,
    content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Content {
    /// The id of the bucket's root page.
    Tree(u64),
    /// A single leaf stored inside page `page` of the parent bucket.
    Inline { bytes: Vec<u8>, page: u64 },
}

/// Called with each key and value in order; an error stops the traversal.
pub type Visit<'v, E> = dyn FnMut(&[u8], &[u8]) -> Result<(), E> + 'v;

/// A page with its content.
struct Page {
    id: u64,
    bytes: Vec<u8>,
    leaf: bool,
    count: usize,
    /// Next element to look at.
    next: usize,
    /// The lowest offset at which the next element's data may start.
    data: usize,
}

impl<S: Source> Tree<S> {
    /// Reads the meta page. Fails if the source is not a bbolt file or is truncated.
    pub fn open(source: S) -> Result<Self, TreeError> {
        let meta = newest_meta(&source)?;
        let expected = meta.pages.saturating_mul(u64::from(meta.page_bytes));
        let found = source.bytes();
        if expected > found {
            return Err(TreeError::Truncated { expected, found });
        }
        Ok(Self { source, meta })
    }

    #[must_use]
    pub const fn source(&self) -> &S {
        &self.source
    }

    /// Returns the size of all pages, which excludes a snapshot's trailing checksum.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.meta.pages * u64::from(self.meta.page_bytes)
    }

    /// Returns all buckets, sorted by name.
    pub fn buckets(&self) -> Result<Vec<Bucket>, TreeError> {
        let mut buckets = Vec::new();
        let root = Content::Tree(self.meta.root);
        self.elements(&root, &mut |element| {
            let damaged = |expected| TreeError::Damaged {
                page: element.page,
                expected,
            };
            if element.flags & flag::BUCKET == 0 {
                return Err(damaged("only buckets at the root"));
            }
            let root = u64_at(element.value, 0)
                .filter(|_| element.value.len() >= BUCKET_BYTES)
                .ok_or_else(|| damaged("a complete bucket header"))?;
            let content = match root {
                0 => Content::Inline {
                    bytes: element.value[BUCKET_BYTES..].to_vec(),
                    page: element.page,
                },
                root => Content::Tree(root),
            };
            buckets.push(Bucket {
                name: element.key.to_vec(),
                content,
            });
            Ok(())
        })?;
        Ok(buckets)
    }

    /// Visits the bucket's pairs in key order. Fails if the file is damaged or `visit` fails.
    pub fn walk<E: From<TreeError>>(
        &self,
        bucket: &Bucket,
        visit: &mut Visit<'_, E>,
    ) -> Result<(), E> {
        self.elements(&bucket.content, &mut |element| {
            if element.flags & flag::BUCKET != 0 {
                return Err(E::from(TreeError::Damaged {
                    page: element.page,
                    expected: "no nested bucket",
                }));
            }
            visit(element.key, element.value)
        })
    }

    fn elements<E: From<TreeError>>(
        &self,
        content: &Content,
        visit: &mut dyn FnMut(Element<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut pages_left = self.meta.pages;
        let root = match content {
            Content::Tree(root) => self.page(*root, &mut pages_left)?,
            Content::Inline { bytes, page } => Page::inline(bytes.clone(), *page)?,
        };
        let mut last: Option<Vec<u8>> = None;
        let mut path = vec![root];
        while let Some(page) = path.last_mut() {
            if page.leaf {
                while let Some(element) = page.next_leaf()? {
                    let ascends = last.as_deref().is_none_or(|last| last < element.key);
                    if !ascends {
                        return Err(element.damaged("keys in ascending order").into());
                    }
                    let last = last.get_or_insert_default();
                    last.clear();
                    last.extend_from_slice(element.key);
                    visit(element)?;
                }
                path.pop();
                continue;
            }
            match page.next_child()? {
                Some(child) => {
                    let from = page.id;
                    let child = self.page(child, &mut pages_left)?;
                    if child.count == 0 {
                        return Err(TreeError::Damaged {
                            page: from,
                            expected: "no reference to an empty page",
                        }
                        .into());
                    }
                    path.push(child);
                }
                None => {
                    path.pop();
                }
            }
        }
        Ok(())
    }

    /// Reads a branch or leaf.
    fn page(&self, id: u64, pages_left: &mut u64) -> Result<Page, TreeError> {
        let damaged = |expected| TreeError::Damaged { page: id, expected };
        if id < 2 || id >= self.meta.pages {
            return Err(damaged("a page id within the file"));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        let mut head = [0; HEAD_BYTES];
        self.source.read_at(&mut head, id * page_bytes)?;
        let head = PageHeader::decode(&head).ok_or_else(|| damaged("a page header"))?;
        if head.id != id {
            return Err(damaged("a matching page id"));
        }
        let pages = 1 + u64::from(head.overflow);
        if pages > self.meta.pages - id {
            return Err(damaged("an overflow count within the file"));
        }
        *pages_left = pages_left
            .checked_sub(pages)
            .ok_or_else(|| damaged("no page to be referenced twice"))?;
        let length = usize::try_from(pages * page_bytes)
            .map_err(|_| damaged("a page that fits into memory"))?;
        let mut bytes = vec![0; length];
        self.source.read_at(&mut bytes, id * page_bytes)?;
        Page::new(id, bytes, head)
    }
}

fn newest_meta(source: &impl Source) -> Result<Meta, TreeError> {
    let at = |offset: u64| -> Result<Result<Meta, MetaError>, TreeError> {
        let mut bytes = [0; HEAD_BYTES + META_BYTES];
        match source.read_at(&mut bytes, offset) {
            Ok(()) => Ok(Meta::decode(&bytes[HEAD_BYTES..])),
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                Ok(Err(MetaError::BadMagic))
            }
            Err(error) => Err(error.into()),
        }
    };
    let first = at(0)?;
    let second = match first {
        Ok(meta) => at(u64::from(meta.page_bytes))?.ok(),
        Err(_) => {
            let mut found = None;
            for exponent in PAGE_BYTES_TRIED {
                let page_bytes = 1 << exponent;
                let meta = at(page_bytes)?.ok();
                found = found.or(meta.filter(|meta| u64::from(meta.page_bytes) == page_bytes));
            }
            found
        }
    };
    match (first, second) {
        (Ok(first), Some(second)) if second.transaction > first.transaction => Ok(second),
        (Ok(meta), _) | (Err(_), Some(meta)) => Ok(meta),
        (Err(MetaError::BadMagic), None) => Err(TreeError::NotBolt),
        (Err(MetaError::ByteOrder), None) => Err(TreeError::ByteOrder),
        (Err(MetaError::Version(found)), None) => Err(TreeError::Version { found }),
        (Err(MetaError::Damaged), None) => Err(TreeError::Meta),
    }
}

/// A pair of a leaf.
struct Element<'a> {
    page: u64,
    flags: u32,
    key: &'a [u8],
    value: &'a [u8],
}

impl Element<'_> {
    const fn damaged(&self, expected: &'static str) -> TreeError {
        TreeError::Damaged {
            page: self.page,
            expected,
        }
    }
}

impl Page {
    fn new(id: u64, bytes: Vec<u8>, head: PageHeader) -> Result<Self, TreeError> {
        let damaged = |expected| TreeError::Damaged { page: id, expected };
        let leaf = match head.flags {
            flag::LEAF => true,
            flag::BRANCH => false,
            _ => return Err(damaged("a branch or a leaf")),
        };
        let count = usize::from(head.count);
        let data = HEAD_BYTES + count * ELEMENT_BYTES;
        if data > bytes.len() {
            return Err(damaged("an element count that fits the page size"));
        }
        Ok(Self {
            id,
            bytes,
            leaf,
            count,
            next: 0,
            data,
        })
    }

    fn inline(bytes: Vec<u8>, page: u64) -> Result<Self, TreeError> {
        let damaged = |expected| TreeError::Damaged { page, expected };
        let head = PageHeader::decode(&bytes).ok_or_else(|| damaged("a complete inline bucket"))?;
        if head.flags != flag::LEAF {
            return Err(damaged("an inline bucket to be a leaf"));
        }
        Self::new(page, bytes, head)
    }

    /// Offset of the next element.
    fn element(&mut self) -> Option<usize> {
        if self.next == self.count {
            return None;
        }
        self.next += 1;
        Some(HEAD_BYTES + (self.next - 1) * ELEMENT_BYTES)
    }

    /// Returns the byte ranges of the key and value of the element at `at`; `None` if they leave the page or overlap
    /// earlier data.
    fn key_value_ranges(
        &mut self,
        at: usize,
        position: u32,
        lengths: [u32; 2],
    ) -> Option<[std::ops::Range<usize>; 2]> {
        let key = at.checked_add(position as usize)?;
        let value = key.checked_add(lengths[0] as usize)?;
        let end = value.checked_add(lengths[1] as usize)?;
        if key < self.data || end > self.bytes.len() {
            return None;
        }
        self.data = end;
        Some([key..value, value..end])
    }

    fn next_leaf(&mut self) -> Result<Option<Element<'_>>, TreeError> {
        let Some(at) = self.element() else {
            return Ok(None);
        };
        let field = |field: usize| u32_at(&self.bytes, at + 4 * field).unwrap_or(u32::MAX);
        let (flags, position, lengths) = (field(0), field(1), [field(2), field(3)]);
        let page = self.id;
        let [key, value] =
            self.key_value_ranges(at, position, lengths)
                .ok_or(TreeError::Damaged {
                    page,
                    expected: "in-bounds, non-overlapping keys and values",
                })?;
        Ok(Some(Element {
            page,
            flags,
            key: &self.bytes[key],
            value: &self.bytes[value],
        }))
    }

    fn next_child(&mut self) -> Result<Option<u64>, TreeError> {
        let Some(at) = self.element() else {
            return Ok(None);
        };
        let child = u64_at(&self.bytes, at + 8).unwrap_or_default();
        Ok(Some(child))
    }
}
