//! Pure: Parses an environment file like `docker run --env-file` does: one `NAME=value` per line. The value is
//! everything after the first `=`, including quotes.

/// Returns the variables in file order, so the last duplicate wins. Fails at the first invalid line.
pub(crate) fn variables(text: &str) -> Result<Vec<(&str, &str)>, String> {
    let lines = text.lines().enumerate();
    let assignments = lines.filter(|(_, line)| {
        let line = line.trim_start();
        !line.is_empty() && !line.starts_with('#')
    });
    assignments
        .map(|(at, line)| {
            let pair = line.trim_start().split_once('=');
            let pair =
                pair.filter(|(name, _)| !name.is_empty() && !name.contains(char::is_whitespace));
            // The line may hold a secret, so it is not shown.
            pair.filter(|(_, value)| !value.contains('\0'))
                .ok_or_else(|| format!("line {} is not NAME=value", at + 1))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_variables() {
        let text = "# database\nHOST=db\n\n  URL=postgres://a?b=c \nQUOTED=\"x\"\nNONE=\r\n";
        let pairs = [
            ("HOST", "db"),
            ("URL", "postgres://a?b=c "),
            ("QUOTED", "\"x\""),
            ("NONE", ""),
        ];
        assert_eq!(variables(text).unwrap(), pairs);
        for text in ["A=1\nHOST", "A=1\n=x", "A=1\nexport B=2", "A=1\nB=\0"] {
            assert_eq!(variables(text).unwrap_err(), "line 2 is not NAME=value");
        }
    }
}
