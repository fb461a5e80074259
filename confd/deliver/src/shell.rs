//! Runs the command line of `--exec` with the shell, or without one in an image that has none.
//! The shell stays for a line such as `app | tee log`, so this also finds the program below it.

use std::io;

use agent::process::{command_line, has_signal, listed_children, status};
use confd_decide::command_line::{assignment, needs_shell, with_exec};
use rustix::process::{Pid, Signal};
use tokio::process::Command;

pub(crate) const SHELL: &str = "/bin/sh";

pub(crate) fn command(line: &str, has_shell: bool) -> io::Result<Command> {
    if has_shell {
        let mut command = Command::new(SHELL);
        command.args(["-c", &with_exec(line)]);
        return Ok(command);
    }
    if needs_shell(line) {
        let text =
            format!("there is no {SHELL} for the `$`, backquote or second command in --exec");
        return Err(io::Error::other(text));
    }
    let words = shlex::split(line).unwrap_or_default();
    let variables: Vec<_> = words.iter().map_while(|word| assignment(word)).collect();
    let (program, arguments) = (words[variables.len()..].split_first())
        .ok_or_else(|| io::Error::other("--exec has no program, or an open quote"))?;
    let mut command = Command::new(program);
    command.args(arguments).envs(variables);
    Ok(command)
}

/// `pid`, and its oldest child while it is the shell of `line` and has no trap for the signal. The signal is for the last of them.
pub(crate) fn path_to_program(pid: Pid, line: &str, signal: Signal) -> Vec<Pid> {
    let shell = format!("{SHELL} -c {}", with_exec(line));
    let child = |pid: &Pid| {
        let pid = pid.as_raw_nonzero().get();
        if command_line(pid)? != shell || has_signal(status(pid)?.sigcgt, signal) {
            return None;
        }
        Pid::from_raw(listed_children(pid)?.first()?.cast_signed())
    };
    std::iter::successors(Some(pid), child).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_shell_a_command_is_split_into_its_words() {
        let words = |line, has_shell| match command(line, has_shell) {
            Ok(command) => format!("{:?}", command.as_std()),
            Err(error) => error.to_string(),
        };
        assert_eq!(words("app $A", true), r#""/bin/sh" "-c" "exec app $A""#);
        let no_shell = "there is no /bin/sh for the `$`, backquote or second command in --exec";
        for (line, expected) in [
            (" /app ", r#""/app""#),
            (
                r#"nginx -g "daemon off;" 'a b'"#,
                r#""nginx" "-g" "daemon off;" "a b""#,
            ),
            ("PORT=80 app A=b", r#"PORT="80" "app" "A=b""#),
            ("app $A", no_shell),
            ("cd /srv && app", no_shell),
            ("app 'a", "--exec has no program, or an open quote"),
        ] {
            assert_eq!(words(line, false), expected);
        }
    }
}
