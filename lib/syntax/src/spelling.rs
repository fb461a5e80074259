//! Finds the known name nearest to a misspelt one,
//! for "did you mean" hints.

/// Returns the closest known name, if it is close enough for `name` to be a typo.
pub fn nearest<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    known
        .map(|known| (strsim::damerau_levenshtein(name, known), known))
        // A third of the letters may differ: `defualt` means `default`, `dest` does not mean `mode`.
        .filter(|(distance, known)| *distance <= known.chars().count().div_ceil(3))
        .min()
        .map(|(_, known)| known)
}

/// A hint such as "did you mean web?".
pub fn suggestion(name: &str, known: impl IntoIterator<Item: AsRef<str>>) -> Option<String> {
    let known: Vec<_> = known.into_iter().collect();
    let near = nearest(name, known.iter().map(AsRef::as_ref))?;
    Some(format!(
        "did you mean {}?",
        crate::terminal::printable(near)
    ))
}

#[cfg(test)]
mod tests {
    #[test]
    fn near_names_are_found_and_far_ones_are_not() {
        let known = ["src", "dest", "mode", "reload_cmd", "check_cmd"];
        for (name, wanted) in [
            ("dst", Some("dest")),
            ("reloadcmd", Some("reload_cmd")),
            ("scr", Some("src")),
            ("zebra", None),
        ] {
            assert_eq!(super::nearest(name, known.into_iter()), wanted, "{name}");
        }
    }
}
