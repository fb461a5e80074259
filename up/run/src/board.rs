//! Pure: the status of `muster up` as a value, and its form for pipes and logs: one block, then a line for each change.
//! Scripts match these lines. `report.rs` fills the board in, and `frame.rs` lays it out for a terminal.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use catalog::text::plural;

pub(crate) use cli::printable;
use verdict::Finding;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StatusBoard {
    /// The parts that run here, in the order they were started.
    pub(crate) parts: Vec<Part>,
    /// Service name to its instances, in order.
    pub(crate) services: BTreeMap<String, Vec<Instance>>,
    /// Instances that a check keeps out of the registry, by service name.
    pub(crate) withheld: BTreeMap<String, Vec<Instance>>,
    /// What is behind each URL.
    pub(crate) routes: BTreeMap<String, RouteUrl>,
    /// URL of the web page.
    pub(crate) page: Option<String>,
    /// An example command that starts a first service.
    pub(crate) example: &'static str,
    pub(crate) resources: Vec<Resource>,
    /// Current problems.
    pub(crate) problems: Vec<Finding>,
    /// Informational messages.
    pub(crate) notes: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    /// `store`, `registrator`, `confd` or `dns`.
    pub(crate) name: &'static str,
    /// The component's listen address, engine or folder.
    pub(crate) location: String,
    /// A short status text.
    pub(crate) state: String,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Instance {
    /// `address:port`.
    pub(crate) address: String,
    /// `up`, `starting`, `draining`, …
    pub(crate) state: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RouteUrl {
    pub(crate) service: String,
    /// Of a route's two URLs, the one for HTTPS. A terminal shows only that one.
    pub(crate) is_preferred: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Resource {
    /// The proxy's configuration, which users do not edit.
    pub(crate) is_built_in: bool,
    pub(crate) name: String,
    /// The file it writes.
    pub(crate) file: String,
    /// `current`, `reload failed, next try in 2 s`, …
    pub(crate) state: String,
}

impl fmt::Display for StatusBoard {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let location_width = self
            .parts
            .iter()
            .map(|part| part.location.chars().count())
            .max()
            .unwrap_or(0);
        for part in &self.parts {
            writeln!(
                out,
                "  {:12} {:location_width$}  {}",
                part.name, part.location, part.state
            )?;
        }
        if let Some(page) = &self.page {
            writeln!(out, "  {:12} {page}", "web UI")?;
        }
        writeln!(out, "services")?;
        if self.services.is_empty() {
            writeln!(out, "  none yet; try: {}", self.example)?;
        }
        let name = self
            .services
            .keys()
            .map(|name| name.chars().count())
            .max()
            .unwrap_or(0)
            .max(12);
        for (service, instances) in &self.services {
            let displayed: Vec<String> = instances.iter().map(Instance::to_string).collect();
            writeln!(out, "  {service:name$} {}", displayed.join("  "))?;
        }
        if !self.routes.is_empty() {
            writeln!(out, "routes")?;
            let width = self.routes.keys().map(|url| url.chars().count()).max();
            let width = width.unwrap_or(0);
            for (url, route_url) in &self.routes {
                writeln!(out, "  {url:width$}  {}", route_url.service)?;
            }
        }
        if !self.resources.is_empty() {
            writeln!(out, "resources")?;
            let name = self
                .resources
                .iter()
                .map(|one| one.name.chars().count())
                .max()
                .unwrap_or(0)
                .max(12);
            let file = self
                .resources
                .iter()
                .map(|one| one.file.chars().count())
                .max()
                .unwrap_or(0);
            for one in &self.resources {
                writeln!(
                    out,
                    "  {:name$} {:file$}  {}",
                    one.name, one.file, one.state
                )?;
            }
        }
        for line in self.problems.iter().flat_map(problem_lines) {
            writeln!(out, "{}", printable(&line))?;
        }
        for note in &self.notes {
            writeln!(out, "note: {}", printable(note))?;
        }
        Ok(())
    }
}

/// An error of a part that runs in this process.
pub(crate) fn problem(text: String, hint: Option<String>) -> Finding {
    Finding::error("up", text, hint.unwrap_or_default())
}

fn problem_lines(problem: &Finding) -> impl Iterator<Item = String> {
    let hint = (!problem.hint.is_empty()).then(|| format!("hint: {}", problem.hint));
    std::iter::once(format!("wrong: {}", problem.text)).chain(hint)
}

impl fmt::Display for Instance {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.address)?;
        if self.state != "up" {
            write!(out, " ({})", self.state)?;
        }
        Ok(())
    }
}

/// One line for each difference between two boards. Used for logs and pipes, where repeated blocks would hide the
/// changes.
pub(crate) fn changes(before: &StatusBoard, now: &StatusBoard) -> Vec<String> {
    let mut lines = Vec::new();
    for (service, instances) in &now.services {
        let old = before.services.get(service).map_or(&[][..], Vec::as_slice);
        if old != instances.as_slice() {
            let mut line = format!("service {service}: {}", plural(instances.len(), "instance"));
            for instance in instances.iter().filter(|instance| !old.contains(instance)) {
                let _ = write!(line, ", + {instance}");
            }
            let is_removed =
                |gone: &&Instance| instances.iter().all(|one| one.address != gone.address);
            for instance in old.iter().filter(is_removed) {
                let _ = write!(line, ", - {}", instance.address);
            }
            lines.push(line);
        }
    }
    for service in before
        .services
        .keys()
        .filter(|service| !now.services.contains_key(*service))
    {
        lines.push(format!("service {service}: gone"));
    }
    for (url, RouteUrl { service, .. }) in &now.routes {
        if before.routes.get(url).map(|route_url| &route_url.service) != Some(service) {
            lines.push(format!("route {url}: {service}"));
        }
    }
    for url in before.routes.keys() {
        if !now.routes.contains_key(url) {
            lines.push(format!("route {url}: gone"));
        }
    }
    for resource in &now.resources {
        let old = before
            .resources
            .iter()
            .find(|old| old.name == resource.name && old.file == resource.file);
        if old.is_none_or(|old| old.state != resource.state) {
            lines.push(format!("resource {}: {}", resource.name, resource.state));
        }
    }
    for part in &now.parts {
        let old = before.parts.iter().find(|old| old.name == part.name);
        if old.is_none_or(|old| old.state != part.state) {
            lines.push(format!("{}: {}", part.name, part.state));
        }
    }
    for problem in now
        .problems
        .iter()
        .filter(|problem| !before.problems.contains(problem))
    {
        lines.extend(problem_lines(problem));
    }
    for problem in before
        .problems
        .iter()
        .filter(|problem| now.problems.iter().all(|one| one.text != problem.text))
    {
        lines.push(format!("no longer: {}", problem.text));
    }
    for note in now.notes.iter().filter(|note| !before.notes.contains(note)) {
        lines.push(format!("note: {note}"));
    }
    lines.iter().map(|line| printable(line)).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn board() -> StatusBoard {
        let part = |name, place: &str, state: &str| Part {
            name,
            location: place.into(),
            state: state.into(),
        };
        let instance = |address: &str, state: &str| Instance {
            address: address.into(),
            state: state.into(),
        };
        StatusBoard {
            parts: vec![
                part("store", "http://127.0.0.1:2379", "serving"),
                part("registrator", "unix:///var/run/docker.sock", "2 containers"),
            ],
            services: BTreeMap::from([(
                "web".into(),
                vec![
                    instance("10.0.0.2:80", "up"),
                    instance("10.0.0.3:80", "draining"),
                ],
            )]),
            withheld: BTreeMap::new(),
            routes: BTreeMap::from([(
                "http://web.test/".into(),
                RouteUrl {
                    service: "web".into(),
                    is_preferred: true,
                },
            )]),
            page: Some("http://127.0.0.1:2379/ui/".into()),
            example: "docker run -d nginx",
            resources: vec![Resource {
                is_built_in: false,
                name: "nginx".into(),
                file: "/etc/nginx/nginx.conf".into(),
                state: "current".into(),
            }],
            problems: vec![],
            notes: vec![],
        }
    }

    #[test]
    fn the_board_is_printed_as_a_table() {
        let mut board = board();
        board.problems.push(problem(
            "nginx: reload_cmd exits with 1".into(),
            Some("run it by hand".into()),
        ));
        let expected = "  store        http://127.0.0.1:2379        serving
  registrator  unix:///var/run/docker.sock  2 containers
  web UI       http://127.0.0.1:2379/ui/
services
  web          10.0.0.2:80  10.0.0.3:80 (draining)
routes
  http://web.test/  web
resources
  nginx        /etc/nginx/nginx.conf  current
wrong: nginx: reload_cmd exits with 1
hint: run it by hand
";
        assert_eq!(board.to_string(), expected);
    }

    #[test]
    fn only_differences_between_boards_are_reported() {
        let before = board();
        assert_eq!(changes(&before, &before), Vec::<String>::new());
        let mut now = board();
        let web = now.services.get_mut("web").unwrap();
        web.remove(1);
        web.push(Instance {
            address: "10.0.0.4:80".into(),
            state: "starting".into(),
        });
        now.resources[0].state = "reload failed".into();
        now.problems.push(problem("reload\nfailed".into(), None));
        let actual = changes(&before, &now);
        assert_eq!(
            actual,
            [
                "service web: 2 instances, + 10.0.0.4:80 (starting), - 10.0.0.3:80",
                "resource nginx: reload failed",
                "wrong: reload failed",
            ]
        );
        let back = changes(&now, &before);
        assert!(
            back.contains(&"no longer: reload failed".to_owned()),
            "{back:?}"
        );
        assert_eq!(
            changes(&before, &StatusBoard::default()),
            ["service web: gone", "route http://web.test/: gone"]
        );
    }
}
