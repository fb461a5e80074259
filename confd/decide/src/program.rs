//! Pure: What signals mean to the programs that are common under `--exec`.
//! Sources: "Controlling nginx", haproxy's management guide (section 4) and php-fpm(8).

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Nginx,
    Haproxy,
    PhpFpm,
    Other,
}

impl Program {
    /// `name` is a process's name or a program's path.
    pub fn named(name: &str) -> Self {
        match name.rsplit('/').next().unwrap_or_default() {
            "nginx" | "nginx-debug" | "openresty" => Self::Nginx,
            "haproxy" => Self::Haproxy,
            name if name.starts_with("php-fpm") => Self::PhpFpm,
            _ => Self::Other,
        }
    }

    /// The program that a command line leads to, also through an entry point.
    pub fn of_command(command: &str) -> Self {
        let mut all = command.split([' ', '\'', '"']).map(Self::named);
        all.find(|one| *one != Self::Other).unwrap_or(Self::Other)
    }

    /// The signal for a graceful stop, which is the `STOPSIGNAL` of its official image.
    pub fn stop_signal(self) -> Option<&'static str> {
        match self {
            Self::Nginx | Self::PhpFpm => Some("QUIT"),
            Self::Haproxy => Some("USR1"),
            Self::Other => None,
        }
    }

    /// The signal that does what `wanted` is meant to; `None` if only a restart does.
    pub fn reload_signal(self, wanted: &'static str, has_master: bool) -> Option<&'static str> {
        match (self, wanted) {
            (Self::Haproxy, "HUP" | "USR2") if !has_master => None,
            (Self::PhpFpm, "HUP") => Some("USR2"),
            _ => Some(wanted),
        }
    }

    /// Whether its master starts new workers at this signal, if it accepts its files.
    pub fn replaces_workers_at(self, signal: &str) -> bool {
        matches!(
            (self, signal),
            (Self::Nginx, "HUP") | (Self::Haproxy, "HUP" | "USR2")
        )
    }
}

/// Gives a haproxy the master process without which it cannot reload.
pub fn with_master(command: &str) -> String {
    match command.trim_start().split_once(' ') {
        Some((program, rest))
            if Program::named(program) == Program::Haproxy && !asks_for_master(rest) =>
        {
            format!("{program} -W {rest}")
        }
        _ => command.to_owned(),
    }
}

/// Takes haproxy's command line.
pub fn asks_for_master(arguments: &str) -> bool {
    arguments.split(' ').any(|word| word.starts_with("-W"))
}
