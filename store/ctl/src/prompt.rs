//! Terminal prompts: reads lines, and passwords without echo.
//! If stdin is not a terminal, a password is read as an ordinary line.

use std::io::{BufRead as _, IsTerminal as _, Write as _};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::failure::Failure;

pub(crate) fn is_interactive() -> bool {
    std::io::stdin().is_terminal()
}

/// Reads a line from stdin, without the line ending.
pub(crate) fn read_line() -> Result<String, Failure> {
    let mut line = String::new();
    std::io::stdin()
        .lock()
        .read_line(&mut line)
        .map_err(|cause| Failure::io(format!("read stdin: {cause}")))?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

/// Prints a prompt and reads a line with echo disabled.
pub(crate) fn read_hidden(prompt: &str) -> Result<String, Failure> {
    print!("{prompt}");
    // Read the input even if the prompt cannot be shown.
    let _ = std::io::stdout().flush();
    let stdin = std::io::stdin();
    let before = tcgetattr(&stdin).ok();
    if let Some(before) = &before {
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        // If this fails, the input is echoed.
        let _ = tcsetattr(&stdin, OptionalActions::Flush, &silent);
    }
    let typed = read_line();
    if let Some(before) = &before {
        let _ = tcsetattr(&stdin, OptionalActions::Now, before);
        println!();
    }
    typed
}

/// Prompts twice for a new password. Fails if the two differ.
pub(crate) fn new_password(user: &str) -> Result<String, Failure> {
    let first = read_hidden(&format!("Password of {user}: "))?;
    let second = read_hidden(&format!("Type password of {user} again for confirmation: "))?;
    if first == second {
        Ok(first)
    } else {
        Err(Failure::bad_arguments("given passwords are different"))
    }
}
