//! Pure: Parses `files`, which makes a resource a set. Each file has its own template, destination and check, and
//! inherits the resource's other settings.

use serde_json::{Map, Value};
use syntax::spelling;

use super::fields::Fields;
use super::{KEYS, Resource, ResourceError};
use crate::defaults::Defaults;

/// Keys that each file of a set may have.
pub(super) const FILE_KEYS: &[&str] = &[
    "src",
    "dest",
    "engine",
    "keys",
    "mode",
    "uid",
    "gid",
    "owner",
    "group",
    "check_cmd",
    "check_wrap",
    "guard",
    "missing_keys",
    "output_format",
    "trim_blocks",
    "vars",
];

/// Keys that apply once to the whole set; its files do not inherit them.
const SET_KEYS: &[&str] = &[
    "check_cmd",
    "check_wrap",
    "reload",
    "reload_cmd",
    "verify_cmd",
    "verify_url",
    "verify_hash",
];

impl Fields<'_> {
    pub(super) fn set(
        mut self,
        files: Value,
        defaults: &Defaults,
    ) -> Result<Resource, ResourceError> {
        let Value::Array(files) = files else {
            return Err(self.fault("files", "is not a list of files"));
        };
        if files.is_empty() {
            return Err(self.fault("files", "names no file"));
        }
        for key in ["src", "dest"] {
            if self.map.get(key).is_some_and(|value| !value.is_null()) {
                return Err(self
                    .fault(key, "cannot be combined with files")
                    .with_hint("give each item of files its own src and dest"));
            }
        }
        if self.map.contains_key("for_each") {
            return Err(self
                .fault("for_each", "cannot be combined with files")
                .with_hint("for_each creates single files, not sets; remove one of the two keys"));
        }
        let mut common = self.map.clone();
        SET_KEYS.iter().for_each(|key| drop(common.remove(*key)));
        let mut parts: Vec<Resource> = Vec::new();
        for file in files {
            let Value::Object(own) = file else {
                return Err(self
                    .fault("files", "contains an item that is not a table")
                    .with_hint("each file needs at least src and dest"));
            };
            let mut part = self.part(&common, own)?.resource(defaults)?;
            if let Some(other) = parts.iter().find(|other| other.dest == part.dest) {
                let problem = format!("names {} twice", other.dest.display());
                return Err(self.fault("files", &problem));
            }
            let file = part.dest.file_name().unwrap_or_default().to_string_lossy();
            part.name = format!("{}/{file}", part.name);
            parts.push(part);
        }
        // The set reads the keys of all its files, and the manifest identifies it by its first file.
        let mut keys: Vec<Value> = Vec::new();
        for key in parts.iter().flat_map(|part| &part.keys) {
            if !keys.iter().any(|known| known == key) {
                keys.push(key.as_str().into());
            }
        }
        if let Some(first) = parts.first() {
            let dest = first.dest.to_string_lossy().into_owned();
            self.map.insert("src".to_owned(), first.src.clone().into());
            self.map.insert("dest".to_owned(), dest.into());
        }
        self.map.insert("keys".to_owned(), keys.into());
        let mut whole = self.resource(defaults)?;
        whole.files = parts;
        Ok(whole)
    }

    /// Merges one file's settings over the common ones.
    fn part(
        &self,
        common: &Map<String, Value>,
        own: Map<String, Value>,
    ) -> Result<Fields<'_>, ResourceError> {
        if let Some(unknown) = own.keys().find(|key| !FILE_KEYS.contains(&key.as_str())) {
            let error = self.fault("files", &format!("has an unknown key {unknown:?}"));
            return Err(
                match spelling::nearest(unknown, FILE_KEYS.iter().copied()) {
                    _ if KEYS.contains(&unknown.as_str()) => error.with_hint(format!(
                        "{unknown} is for the whole set: move it out of files"
                    )),
                    Some(suggestion) => error.with_hint(format!("did you mean {suggestion:?}?")),
                    None => error.with_hint(format!("known: {}", FILE_KEYS.join(", "))),
                },
            );
        }
        let mut map = common.clone();
        map.extend(own);
        Ok(Fields {
            file: self.file,
            text: self.text,
            map,
            warnings: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::defaults::Defaults;
    use crate::resource::{duplicates, parse};

    const SET: &str = "keys: [/all]\nmode: \"0640\"\ncheck_cmd: check {{set}}\nreload_cmd: reload\nfiles:\n\
        - {src: a.tera, dest: /etc/a, check_cmd: 'look {{src}}'}\n- {src: b.tmpl, dest: /etc/b, keys: [/b], mode: \"0600\"}\n";

    #[test]
    fn files_of_a_set_have_their_own_and_shared_settings() {
        let set = parse("web.yaml", SET, &Defaults::default()).unwrap();
        assert_eq!((set.name.as_str(), set.src.as_str()), ("web", "a.tera"));
        assert_eq!(set.keys, ["/all", "/b"]);
        assert_eq!(set.check_cmd.as_deref(), Some("check {{set}}"));
        assert!(set.is_set() && set.has_reload() && set.is_checked());
        let parts: Vec<_> = set
            .files
            .iter()
            .map(|part| {
                let check = part.check_cmd.as_deref();
                (
                    part.name.as_str(),
                    part.keys[0].as_str(),
                    part.mode,
                    check,
                    part.has_reload(),
                )
            })
            .collect();
        assert_eq!(
            parts,
            [
                ("web/a", "/all", Some(0o640), Some("look {{src}}"), false),
                ("web/b", "/b", Some(0o600), None, false),
            ]
        );
        let other = parse(
            "z.yaml",
            "src: x\ndest: /etc/b\nkeys: [/x]\n",
            &Defaults::default(),
        );
        let losers = duplicates(&[set, other.unwrap()]);
        assert!(
            losers["z"]
                .to_string()
                .contains("belongs to resource \"web\"")
        );
    }

    #[test]
    fn an_invalid_file_set_is_refused_with_a_hint() {
        for (text, message, hint) in [
            ("files: x", "files is not a list", ""),
            ("files: []", "names no file", ""),
            ("files: [a]", "is not a table", "at least src and dest"),
            ("files: [{src: a}]", "dest is missing", ""),
            (
                "src: a\nfiles: [{src: a, dest: /a}]",
                "src cannot be combined with files",
                "its own",
            ),
            (
                "for_each: /x\nfiles: [{src: a, dest: /a}]",
                "for_each cannot be combined with files",
                "",
            ),
            (
                "files: [{src: a, dest: /a}, {src: b, dest: /a}]",
                "names /a twice",
                "",
            ),
            (
                "files: [{src: a, dest: /a, mod: x}]",
                "unknown key \"mod\"",
                "\"mode\"",
            ),
            (
                "files: [{src: a, dest: /a, reload_cmd: x}]",
                "unknown key \"reload_cmd\"",
                "for the whole set",
            ),
        ] {
            let text = format!("keys: [/]\n{text}\n");
            let error = parse("web.yaml", &text, &Defaults::default()).unwrap_err();
            let actual = error.to_string();
            assert!(actual.contains(message), "{text}: {actual}");
            assert!(error.hint.unwrap_or_default().contains(hint), "{text}");
        }
    }
}
