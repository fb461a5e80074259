//! Settings of the service that confd supervises: its command, reload signal, stop timeout and environment.

use std::path::{Path, PathBuf};
use std::time::Duration;

use confd_decide::child::Settings;
use confd_decide::reload;
use syntax::duration::NO_LIMIT;

use super::{ConfigError, File, flag_or_file};
use crate::settings::env_from::EnvFrom;

/// 10 s: as long as Docker waits before it kills a container. It applies only to restarts: whatever stops confd has a limit of
/// its own.
const KILL_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// Flags of the service.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct Exec {
    /// Start this service once all files are in place and supervise it: signal it on changes, restart it if it exits,
    /// stop it with confd
    #[arg(long, value_name = "COMMAND", env = "CONFD_EXEC")]
    pub exec: Option<String>,
    /// How to apply changed files: a signal, or restart [default: HUP]
    #[arg(long, value_name = "SIGNAL", env = "CONFD_EXEC_SIGNAL")]
    pub exec_signal: Option<String>,
    /// How long the service may take to stop before it is killed [default: 10s at a restart, no limit when confd stops]
    #[arg(long, value_name = "TIME", env = "CONFD_EXEC_KILL_TIMEOUT")]
    pub exec_kill_timeout: Option<String>,
    /// File of NAME=value lines for the service's environment; a changed variable restarts the service, and so does any
    /// changed file unless --exec-signal is set
    #[arg(long, value_name = "FILE", env = "CONFD_EXEC_ENV")]
    pub exec_env: Option<PathBuf>,
    /// Give the service the keys below this prefix as variables; may be repeated, and later ones win
    #[arg(
        long,
        value_name = "PREFIX",
        env = "CONFD_ENV_FROM",
        value_delimiter = ','
    )]
    pub env_from: Vec<String>,
}

impl Exec {
    /// Returns `None` without `--env-from`.
    pub(super) fn env_from(
        &self,
        file: &File,
        state_dir: &Path,
    ) -> Result<Option<EnvFrom>, ConfigError> {
        let given = Some(self.env_from.join(",")).filter(|list| !list.is_empty());
        let list = flag_or_file(&given, file.list("env_from")?).unwrap_or_default();
        let prefixes = list
            .split(',')
            .map(str::trim)
            .filter(|prefix| !prefix.is_empty());
        let prefixes: Vec<String> = prefixes.map(str::to_owned).collect();
        let command = flag_or_file(&self.exec, file.text("exec")?).unwrap_or_default();
        Ok((!prefixes.is_empty()).then(|| EnvFrom::new(prefixes, &command, state_dir)))
    }

    /// Validates the settings. Returns `None` without `--exec`.
    pub(super) fn settings(
        &self,
        file: &File,
        env_from: Option<&EnvFrom>,
    ) -> Result<Option<Settings>, ConfigError> {
        let bad = |option, value: String, problem| ConfigError::Value {
            option,
            value,
            problem,
        };
        let command =
            flag_or_file(&self.exec, file.text("exec")?).filter(|text| !text.trim().is_empty());
        let signal = flag_or_file(&self.exec_signal, file.text("exec_signal")?);
        let kill_timeout =
            flag_or_file(&self.exec_kill_timeout, file.duration("exec_kill_timeout")?);
        let env_file = self.exec_env.clone();
        let env_file = env_file.or(file.text("exec_env")?.map(PathBuf::from));
        let Some(command) = command else {
            let env_file = env_file.map(|path| path.display().to_string());
            let given = [
                ("--exec-signal", signal),
                ("--exec-kill-timeout", kill_timeout),
                ("--exec-env", env_file),
            ];
            let first = given
                .into_iter()
                .find_map(|(flag, value)| Some((flag, value?)));
            return first.map_or(Ok(None), |(flag, value)| {
                Err(bad(flag, value, "requires --exec"))
            });
        };
        let reload_signal = match signal.as_deref() {
            // A program that is configured by its environment rarely handles a signal.
            None if env_file.is_some() => None,
            None => Some("HUP"),
            Some("restart") => None,
            Some(text) => match reload::signal_name(text) {
                Some(name) => Some(name),
                None => {
                    let problem = "is neither restart nor a known signal";
                    return Err(bad("--exec-signal", text.to_owned(), problem));
                }
            },
        };
        let parse = |text: String| {
            let time = syntax::duration::parse_setting(&text);
            time.ok_or_else(|| bad("--exec-kill-timeout", text, "is not a duration"))
        };
        let kill_timeout = kill_timeout.map(parse).transpose()?;
        Ok(Some(Settings {
            command,
            reload_signal,
            stop_signal: "TERM",
            kill_timeout: kill_timeout.unwrap_or(KILL_TIMEOUT_DEFAULT),
            stop_timeout: kill_timeout.unwrap_or(NO_LIMIT),
            env_file,
            env_from_file: env_from.map(|env_from| env_from.file.clone()),
            only: None,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Args;

    fn settings(words: &[&str]) -> Result<Option<Settings>, ConfigError> {
        let home = tempfile::tempdir().unwrap();
        let text = |at: usize| words.get(at).filter(|word| !word.is_empty());
        let args = Args {
            confdir: Some(home.path().to_owned()),
            exec: Exec {
                exec: text(0).map(|word| (*word).to_owned()),
                exec_signal: text(1).map(|word| (*word).to_owned()),
                exec_kill_timeout: text(2).map(|word| (*word).to_owned()),
                exec_env: text(3).map(PathBuf::from),
                env_from: text(4).map(|word| (*word).to_owned()).into_iter().collect(),
            },
            ..Args::default()
        };
        args.resolve().map(|config| config.child)
    }

    #[test]
    fn exec_settings_are_parsed_and_invalid_ones_refused() {
        assert_eq!(settings(&[]).unwrap(), None);
        let some = settings(&["nginx"]).unwrap().unwrap();
        assert_eq!(
            (some.reload_signal, some.kill_timeout),
            (Some("HUP"), KILL_TIMEOUT_DEFAULT)
        );
        assert_eq!(some.stop_timeout, NO_LIMIT);
        assert!(settings(&["", "", "", "", "/app/"]).is_err());
        let some = settings(&["x", "SIGUSR1", "3s"]).unwrap().unwrap();
        assert_eq!(some.stop_timeout.as_secs(), 3);
        assert_eq!(
            (some.reload_signal, some.kill_timeout.as_secs()),
            (Some("USR1"), 3)
        );
        let some = settings(&["x", "restart", "5"]).unwrap().unwrap();
        assert_eq!((some.reload_signal, some.kill_timeout.as_secs()), (None, 5));
        let some = settings(&["x", "", "", "/env"]).unwrap().unwrap();
        assert_eq!(
            (some.reload_signal, some.env_file),
            (None, Some(PathBuf::from("/env")))
        );
        let some = settings(&["x", "HUP", "", "/env"]).unwrap().unwrap();
        assert_eq!(some.reload_signal, Some("HUP"));
        for words in [
            ["", "HUP", "", ""],
            ["", "", "3s", ""],
            ["", "", "", "/env"],
            ["x", "NO", "", ""],
            ["x", "", "soon", ""],
        ] {
            assert!(settings(&words).is_err(), "{words:?}");
        }
    }
}
