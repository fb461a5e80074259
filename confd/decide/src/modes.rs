//! Pure: The mode of a file: that of its resource, else its present one, but closed to other users while it has a secret.
//!
//! confd records the mode that it takes away, and gives it back when the secret is gone. A file whose mode differs from
//! the one that confd set was changed by somebody, so the record ends. A file without a record is never opened.

use confd_templates::render::hash::ContentHash;
use serde::{Deserialize, Serialize};
use syntax::secret::{Evidence, has_secret};

use crate::resource::{Resource, Secrecy};

/// Mode of a new file unless the resource sets one.
pub const MODE_DEFAULT: u32 = 0o644;
const READABLE_BY_ALL: u32 = 0o004;
/// Several times the ten rollback targets, because rejected contents come between them. The oldest is dropped.
const SECRET_CONTENTS_MAX: usize = 64;

/// What confd remembers of one file. It is stored as JSON, and fields are only ever added.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModeRecord {
    /// Present while confd keeps the file closed.
    pub closing: Option<Closing>,
    /// The contents for which confd closed the file, newest last. A rollback to one of them has no render that could tell.
    secret_contents: Vec<ContentHash>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closing {
    open: u32,
    closed: u32,
    /// What everybody could read until then; `None` for a new file.
    open_content: Option<ContentHash>,
}

/// What is known of the content that a file gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Content {
    Harmless,
    Secret(Evidence),
    /// The file stays as open or closed as it is.
    Unknown,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ModePlan {
    /// `None` for a new file.
    pub current: Option<u32>,
    pub mode: u32,
    content: Content,
    closing: Option<Closing>,
    /// Everybody could read the file, or could if it had no secret, and now cannot.
    pub closes: bool,
    /// The file gets back the mode that confd took away.
    pub opens: bool,
}

impl Content {
    /// `resource` is marked by its render.
    pub fn of_render(resource: &Resource) -> Self {
        match &resource.secrecy {
            Secrecy::Secret(secret) => Self::Secret(secret.evidence),
            Secrecy::Undecided | Secrecy::Ignored => Self::Harmless,
        }
    }
}

impl ModeRecord {
    /// Evaluates the earlier content that a rollback restores.
    pub fn of_rollback(&self, resource: &Resource, text: &[u8], exists: bool) -> Content {
        let hash = ContentHash::of(text);
        let open_content = self.closing.and_then(|closing| closing.open_content);
        match resource.secrecy {
            _ if self.secret_contents.contains(&hash) => Content::Secret(Evidence::Strong),
            _ if open_content == Some(hash) => Content::Harmless,
            _ if exists => Content::Unknown,
            Secrecy::Undecided if has_secret("", &String::from_utf8_lossy(text)) => {
                Content::Secret(Evidence::Weak)
            }
            _ => Content::of_render(resource),
        }
    }

    /// A group that the resource names keeps its access.
    pub fn plan(&self, resource: &Resource, current: Option<u32>, content: Content) -> ModePlan {
        let own = (self.closing).filter(|own| Some(own.closed) == current);
        let open = own.map(|own| own.open).or(current).unwrap_or(MODE_DEFAULT);
        let is_closed = match content {
            Content::Harmless => false,
            Content::Secret(Evidence::Strong) => true,
            Content::Secret(Evidence::Weak) => current.is_none() || own.is_some(),
            Content::Unknown => own.is_some(),
        };
        let has_closing = is_closed && resource.mode.is_none() && open & READABLE_BY_ALL != 0;
        let kept_bits = resource.group.as_ref().map_or(0o700, |_| 0o770);
        let closing = has_closing.then(|| Closing {
            open,
            closed: (open & kept_bits) | own.map_or(0, |own| own.closed),
            open_content: own.and_then(|own| own.open_content),
        });
        let mode = resource.mode.or(closing.map(|closing| closing.closed));
        ModePlan {
            current,
            mode: mode.unwrap_or(open),
            content,
            closing,
            closes: has_closing && own.is_none(),
            opens: mode.is_none() && own.is_some(),
        }
    }

    /// The record for when the file has `text`. `replaced` gives the hash of its present content.
    pub fn after(
        &self,
        plan: &ModePlan,
        text: &[u8],
        replaced: impl FnOnce() -> Option<ContentHash>,
    ) -> Self {
        let mut next = self.clone();
        next.closing = plan.closing;
        if let Some(closing) = next.closing.as_mut().filter(|_| plan.closes) {
            closing.open_content = replaced();
        }
        // Most files never have a secret, and need no hash.
        if plan.content != Content::Unknown && next != Self::default() {
            let hash = ContentHash::of(text);
            let contents = &mut next.secret_contents;
            contents.retain(|listed| *listed != hash);
            contents.extend(plan.closing.map(|_| hash));
            contents.drain(..contents.len().saturating_sub(SECRET_CONTENTS_MAX));
        }
        next
    }
}

impl ModePlan {
    /// Whether everybody can read a secret, because its evidence is too weak to close a file that exists.
    pub fn is_exposed(&self) -> bool {
        matches!(self.content, Content::Secret(_)) && self.mode & READABLE_BY_ALL != 0
    }
}

/// The file and why it counts as secret, for a message.
pub fn describe(file: &Resource) -> String {
    let dest = file.dest.display();
    match &file.secrecy {
        Secrecy::Secret(secret) => {
            let source = catalog::agent::line(&secret.source);
            format!("a secret in {dest} ({source})")
        }
        Secrecy::Undecided | Secrecy::Ignored => format!("a secret in {dest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::parse;

    /// Runs steps on a file with this mode, and returns its mode after each. A step renders a `harmless`, `weak` or `strong`
    /// content, rolls back to one (`<strong`), sets `group` or `mode` for one render, or is a `chmod`.
    fn modes(mut mode: Option<u32>, steps: &str) -> String {
        let (mut record, mut text, mut seen) = (ModeRecord::default(), "harmless", Vec::new());
        for step in steps.split(' ') {
            let (name, settings) = step.split_once('+').unwrap_or((step, "keys"));
            let settings = match settings {
                "group" => "gid: 33",
                "mode" => "mode: '0600'",
                _ => "",
            };
            let yaml = format!("src: a\ndest: /a\nkeys: [/]\n{settings}");
            let resource = parse("a.yaml", &yaml, &Default::default()).unwrap();
            if let Ok(chosen) = u32::from_str_radix(name, 8) {
                mode = Some(chosen);
                continue;
            }
            let new = name.trim_start_matches('<');
            let content = match name {
                "harmless" => Content::Harmless,
                "weak" => Content::Secret(Evidence::Weak),
                "strong" => Content::Secret(Evidence::Strong),
                _ => record.of_rollback(&resource, new.as_bytes(), mode.is_some()),
            };
            let plan = record.plan(&resource, mode, content);
            let replaced = || mode.map(|_| ContentHash::of(text.as_bytes()));
            record = record.after(&plan, new.as_bytes(), replaced);
            (mode, text) = (Some(plan.mode), new);
            let mark = if plan.is_exposed() { "!" } else { "" };
            seen.push(format!("{:o}{mark}", plan.mode));
        }
        seen.join(" ")
    }

    #[test]
    fn a_file_gets_back_only_the_mode_that_confd_took() {
        for (start, steps, expected) in [
            (None, "harmless strong strong harmless", "644 600 600 644"),
            (None, "strong harmless", "600 644"),
            (Some(0o775), "strong harmless", "700 775"),
            // Weak evidence closes a new file, and keeps a closed one closed.
            (None, "weak weak harmless weak", "600 600 644 644!"),
            (Some(0o644), "weak strong weak", "644! 600 600"),
            // A person or an earlier release has closed these.
            (Some(0o600), "harmless strong harmless", "600 600 600"),
            (Some(0o640), "strong weak harmless", "640 640 640"),
            (None, "strong 640 harmless", "600 640"),
            (None, "strong 640 strong 600 harmless", "600 640 600"),
            (None, "strong harmless 600 harmless", "600 644 600"),
            (None, "strong strong+mode harmless", "600 600 600"),
            (None, "strong 664 strong harmless", "600 600 664"),
            (None, "weak 644 weak", "600 644!"),
            (
                None,
                "strong strong+group strong harmless",
                "600 640 640 644",
            ),
            // A rollback.
            (Some(0o644), "strong <harmless <strong", "600 644 600"),
            (Some(0o644), "strong harmless <strong", "600 644 600"),
            (
                Some(0o644),
                "strong <other harmless <other",
                "600 600 644 644",
            ),
            (Some(0o644), "weak harmless <weak", "644! 644 644"),
            (None, "<password=x", "600"),
            (None, "<other", "644"),
        ] {
            assert_eq!(modes(start, steps), expected, "{steps}");
        }
    }
}
