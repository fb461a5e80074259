//! Pure: Recognises a `reload_cmd` that only sends signals and waits, and one that restarts a unit.
//! This is no shell parser. Whatever it does not know counts as other work.

/// Programs that change no data.
const HARMLESS: [&str; 13] = [
    "kill", "pkill", "killall", "sleep", "cat", "pidof", "pgrep", "grep", "test", "[", "true",
    "echo", "cd",
];
/// Programs that are taken for a health check if a loop waits for them.
const PROBES: [&str; 2] = ["curl", "nc"];
const KEYWORDS: [&str; 9] = [
    "until", "while", "do", "done", "if", "then", "else", "fi", "!",
];
/// Quotes, and redirections that write no file. They are removed in this order.
const NOISE: [&str; 7] = [
    "2>&1",
    "2>/dev/null",
    ">/dev/null",
    "> /dev/null",
    "-o /dev/null",
    "\"",
    "'",
];

pub fn only_signals(command: &str) -> bool {
    let command = NOISE
        .iter()
        .fold(command.to_owned(), |text, noise| text.replace(noise, ""));
    !command.contains('>')
        && command
            .split([';', '&', '|', '(', ')', '`', '\n'])
            .all(is_harmless)
}

/// Whether the command restarts a unit through `systemctl` or `service`.
pub(crate) fn restarts_unit(command: &str) -> bool {
    command.split([';', '&', '|', '\n']).any(|part| {
        let words = part
            .split_whitespace()
            .map(|word| word.trim_matches(['"', '\'', '(', ')']));
        let mut rest = words
            .skip_while(|word| !matches!(word.rsplit('/').next(), Some("systemctl" | "service")));
        rest.any(|word| matches!(word, "restart" | "try-restart" | "condrestart" | "start"))
    })
}

fn is_harmless(part: &str) -> bool {
    let words = Vec::from_iter(part.split_whitespace());
    let start = words
        .iter()
        .take_while(|word| KEYWORDS.contains(word))
        .count();
    let [program, arguments @ ..] = &words[start..] else {
        return true;
    };
    let program = ["/usr/sbin/", "/usr/bin/", "/bin/"]
        .iter()
        .find_map(|folder| program.strip_prefix(folder))
        .unwrap_or(program);
    let names_output = |word: &&str| word.starts_with('-') && word.contains(['o', 'O']);
    HARMLESS.contains(&program)
        || (program == "nginx" && arguments.contains(&"reload"))
        || (PROBES.contains(&program)
            && matches!(words[0], "until" | "while")
            && !arguments.iter().any(names_output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signals_and_waits_are_recognised() {
        for command in [
            "kill -HUP $(cat /run/app.pid); sleep 8",
            "/bin/kill -s USR2 \"$(pidof app)\" 2>/dev/null || true",
            "nginx -s reload && sleep 2",
            "pkill -HUP app\nuntil curl -sf localhost:8080/health >/dev/null 2>&1; do sleep 1; done",
        ] {
            assert!(only_signals(command), "{command}");
        }
    }

    #[test]
    fn restarts_of_units_are_recognised() {
        for (command, expected) in [
            ("systemctl restart shop", true),
            ("sudo /usr/bin/systemctl --user try-restart shop", true),
            ("sh -c 'service shop restart'", true),
            ("systemctl stop shop && systemctl start shop", true),
            ("systemctl reload nginx; echo restart", false),
            ("docker restart shop", false),
        ] {
            assert_eq!(restarts_unit(command), expected, "{command}");
        }
    }

    #[test]
    fn anything_else_is_other_work() {
        for command in [
            "./reload.sh -HUP",
            "/opt/app/kill",
            "kill -HUP 1; migrate",
            "kill -HUP `migrate`",
            "kill -HUP 1 & $MIGRATE",
            "$(cat command)",
            "cat {{dest}} >live && kill -HUP 1",
            "kill -HUP 1; curl -X POST localhost/migrate",
            "kill -HUP 1; until curl -so data localhost/data; do sleep 1; done",
            "kill -HUP 1; until migrate; do sleep 1; done",
        ] {
            assert!(!only_signals(command), "{command}");
        }
    }
}
