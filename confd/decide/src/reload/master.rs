//! Pure: Parses the responses of haproxy's master. Since 2.7 it responds to `reload` when the reload has finished.
//! Older versions close the connection, and the process list shows whether new workers run. Source: haproxy's
//! management guide, "Master CLI".

/// Only this line tells a busy master from a rejection (`cli_parse_reload` in haproxy's `src/mworker.c`).
const BUSY: &str = "Another reload is still in progress";

/// The result of a reload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// New workers run on the new configuration.
    Accepted,
    /// The old workers keep running. Holds haproxy's error line, which may be empty.
    Rejected(String),
    /// A worker still loads, at the start or for an earlier reload, and the master has dropped the command. From 3.1 on.
    Busy,
    /// The result is not known yet; check the process list.
    Unknown,
}

/// Parses the response to `reload`.
pub fn parse_verdict(response: &str) -> Verdict {
    let mut lines = response.lines().map(str::trim);
    match lines.find(|line| line.starts_with("Success=")) {
        Some("Success=1") => Verdict::Accepted,
        Some(_) if lines.clone().any(|line| line.starts_with(BUSY)) => Verdict::Busy,
        Some(_) => {
            let is_error = |line: &&str| line.contains("[ALERT]") || line.contains("error");
            let first = lines.clone().find(is_error);
            Verdict::Rejected(
                first
                    .or_else(|| lines.find(|line| *line != "--"))
                    .unwrap_or("")
                    .to_owned(),
            )
        }
        None => Verdict::Unknown,
    }
}

/// The processes of a master.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Processes {
    /// PIDs of the workers that run the newest accepted configuration.
    pub workers: Vec<u32>,
    /// PIDs of older workers that are finishing their requests.
    pub old_workers: Vec<u32>,
    /// Failed reloads since the last successful one.
    pub failed: u64,
}

/// Parses the response to `show proc`.
pub fn parse_processes(response: &str) -> Processes {
    let mut found = Processes::default();
    let mut section = "";
    for line in response.lines().map(str::trim) {
        if let Some(title) = line.strip_prefix("# ") {
            section = title;
        }
        let mut words = line.split_whitespace();
        let Some(pid) = words.next().and_then(|word| word.parse().ok()) else {
            continue;
        };
        match (words.next(), section) {
            (Some("worker"), "workers") => found.workers.push(pid),
            (Some("worker"), "old workers") => found.old_workers.push(pid),
            (Some("master"), _) => {
                let failed = line.split_once("[failed:").map(|(_, rest)| rest);
                let number = failed.and_then(|rest| rest.split(']').next());
                found.failed = number
                    .and_then(|text| text.trim().parse().ok())
                    .unwrap_or(0);
            }
            _ => {}
        }
    }
    found
}

/// Infers the result of a reload from the process lists before and after it.
pub fn infer_verdict(before: &Processes, now: &Processes) -> Verdict {
    let fresh = |pid: &u32| !before.workers.contains(pid);
    if now.failed > before.failed {
        return Verdict::Rejected(String::new());
    }
    match !now.workers.is_empty() && now.workers.iter().all(fresh) {
        true => Verdict::Accepted,
        false => Verdict::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_read() {
        assert_eq!(
            parse_verdict("Success=1\n--\n[NOTICE] fine\n"),
            Verdict::Accepted
        );
        assert_eq!(
            parse_verdict(
                "Success=0\n--\n[NOTICE] (1) : x\n[ALERT] (1) : config : unknown keyword\n"
            ),
            Verdict::Rejected("[ALERT] (1) : config : unknown keyword".to_owned())
        );
        assert_eq!(
            parse_verdict("Success=0\n"),
            Verdict::Rejected(String::new())
        );
        assert_eq!(
            parse_verdict("Success=0\n--\nAnother reload is still in progress.\n\n"),
            Verdict::Busy
        );
        assert_eq!(parse_verdict(""), Verdict::Unknown);
    }

    const BEFORE: &str = "\
#<PID>          <type>          <reloads>       <uptime>        <version>
1162            master          5 [failed: 0]   0d00h02m07s     2.6
# workers
1271            worker          1               0d00h00m00s     2.6
# old workers
1233            worker          3               0d00h00m43s     2.6
# programs
";

    #[test]
    fn the_reload_verdict_is_inferred_from_the_process_list() {
        let before = parse_processes(BEFORE);
        let expected = Processes {
            workers: vec![1271],
            old_workers: vec![1233],
            failed: 0,
        };
        assert_eq!(before, expected);
        assert_eq!(infer_verdict(&before, &before), Verdict::Unknown);
        let refused = parse_processes(&BEFORE.replace("failed: 0", "failed: 1"));
        assert_eq!(
            infer_verdict(&before, &refused),
            Verdict::Rejected(String::new())
        );
        let taken = parse_processes(&BEFORE.replace("1271", "1300"));
        assert_eq!(infer_verdict(&refused, &taken), Verdict::Accepted);
        assert_eq!(
            infer_verdict(&before, &Processes::default()),
            Verdict::Unknown
        );
    }
}
