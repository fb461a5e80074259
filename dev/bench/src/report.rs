//! The results: every round as JSON, and Markdown tables of medians and ratios.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde::{Deserialize, Serialize};

use crate::Result;
use crate::args::Args;
use crate::cases::{CASES, Case, FLEET_CASES, PROXY_CASES, Renderer, TEMPLATE_CASES};
use crate::cluster::Store;
use crate::proxy::Proxy;

/// A document names the cases of each table: `<!-- bench: put range -->`.
const BEGIN: &str = "<!-- bench: ";
const END: &str = "<!-- bench end -->";

const STORE_HEAD: &str =
    "| case | measures | etcd | muster | ratio (range) |\n|---|---|--:|--:|--:|\n";
const PROXY_HEAD: &str = "| case | measures | Traefik | Caddy | muster, nginx | muster, haproxy |\n|---|---|--:|--:|--:|--:|\n";
const TEMPLATE_HEAD: &str = "| case | measures | consul-template | muster, the same template | muster, Tera |\n|---|---|--:|--:|--:|\n";
const FLEET_HEAD: &str = "| case | measures | figures |\n|---|---|---|\n";
const GROWTH_HEAD: &str = "| case | size | idle CPU | memory | allocated by `muster up` | CPU per change | nginx's CPU per change |\n\
    |---|---|--:|--:|--:|--:|--:|\n";
/// The fleet's cases with this start have a table of their own.
const GROWTH: &str = "growth-";

/// The program that a run measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Subject {
    Store(Store),
    Proxy(Proxy),
    Renderer(Renderer),
}

impl From<Renderer> for Subject {
    fn from(renderer: Renderer) -> Self {
        Self::Renderer(renderer)
    }
}

impl From<Store> for Subject {
    fn from(store: Store) -> Self {
        Self::Store(store)
    }
}

impl From<Proxy> for Subject {
    fn from(proxy: Proxy) -> Self {
        Self::Proxy(proxy)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Metric {
    PerSecond,
    MedianMs,
    /// The median of a steady stream of changes, and that of new routes.
    StreamMs,
    RouteMs,
    P99Ms,
    /// CPU time of the measured process per operation.
    CpuUs,
    ResidentMib,
    /// Resident memory before the load.
    IdleMib,
    StartMs,
    /// The time that one fault costs, and that of the same operation without a fault. Tables show their range.
    OutageMs,
    NoFaultMs,
    /// A put's latency divided by that of a round trip followed by a sync.
    OverFloor,
    /// The same, with round trips and syncs timed in separate loops, where each is faster.
    OverSeparateFloor,
    /// Near 1, the generator limited the rate, and only `CpuUs` describes the server.
    GeneratorCores,
    /// CPU time per request divided by that with a single route.
    OverOneRoute,
    /// Connections that still carry data after all were opened.
    Held,
    /// New requests that succeed meanwhile.
    Answered,
    /// Orders that the CA accepted.
    Orders,
    /// How often the proxy's configuration was replaced.
    Configurations,
    /// How long `docker swarm join` takes.
    SwarmMs,
    /// The number of latencies behind a median and a percentile.
    Samples,
    /// CPU time of one host for one new container, by role and program.
    MemberChangeMs,
    MemberProxyChangeMs,
    WorkerChangeMs,
    WorkerProxyChangeMs,
    /// Idle CPU of one host, in percent of a core.
    MemberIdlePercent,
    MemberProxyIdlePercent,
    WorkerIdlePercent,
    WorkerProxyIdlePercent,
    /// Memory of one host.
    MemberMib,
    MemberProxyMib,
    WorkerMib,
    WorkerProxyMib,
    /// The anonymous memory of the process itself, without its children and the program's file.
    AllocatedMib,
    /// CPU time of an agent for one change.
    ChangeMs,
    Reloads,
}

impl Metric {
    fn format(self, value: f64) -> String {
        let unit = match self {
            Self::PerSecond => "/s",
            Self::MedianMs
            | Self::StreamMs
            | Self::RouteMs
            | Self::P99Ms
            | Self::StartMs
            | Self::OutageMs
            | Self::NoFaultMs
            | Self::SwarmMs
            | Self::ChangeMs
            | Self::MemberChangeMs
            | Self::MemberProxyChangeMs
            | Self::WorkerChangeMs
            | Self::WorkerProxyChangeMs => " ms",
            Self::MemberIdlePercent
            | Self::MemberProxyIdlePercent
            | Self::WorkerIdlePercent
            | Self::WorkerProxyIdlePercent => " %",
            Self::OverFloor | Self::OverSeparateFloor | Self::OverOneRoute => " ×",
            Self::Held
            | Self::Answered
            | Self::Orders
            | Self::Configurations
            | Self::Samples
            | Self::Reloads => {
                return format!("{value:.0}");
            }
            Self::CpuUs => " µs",
            Self::ResidentMib
            | Self::IdleMib
            | Self::AllocatedMib
            | Self::MemberMib
            | Self::MemberProxyMib
            | Self::WorkerMib
            | Self::WorkerProxyMib => " MiB",
            Self::GeneratorCores => " cores",
        };
        let decimals = [100.0, 10.0].iter().filter(|bound| value < **bound).count();
        format!("{value:.decimals$}{unit}")
    }
}

/// The result of one run.
pub(crate) type Figures = BTreeMap<Metric, f64>;

/// All rounds of one case, and the conditions under which they ran.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Measurement {
    date: String,
    machine: String,
    versions: Vec<String>,
    rounds: BTreeMap<Subject, BTreeMap<Metric, Vec<f64>>>,
}

impl Measurement {
    pub(crate) fn new(args: &Args, subjects: impl Iterator<Item = Subject>) -> Result<Self> {
        let cpuinfo = std::fs::read_to_string("/proc/cpuinfo")?;
        let model = cpuinfo
            .lines()
            .find_map(|line| line.strip_prefix("model name\t: "));
        let cores = std::thread::available_parallelism()?;
        let others = subjects.filter_map(|subject| match subject {
            Subject::Store(Store::Etcd) => Some(version(&args.etcd)),
            Subject::Renderer(Renderer::ConsulTemplate) => Some(version(&args.consul_template)),
            Subject::Store(Store::Muster) | Subject::Renderer(_) => None,
            Subject::Proxy(proxy) => Some(proxy.version()),
        });
        let versions = std::iter::once(version(&args.muster)).chain(others);
        Ok(Self {
            date: jiff::Timestamp::now().strftime("%F").to_string(),
            machine: format!("{}, {cores} cores", model.unwrap_or(std::env::consts::ARCH)),
            versions: versions.collect::<Result<_>>()?,
            rounds: BTreeMap::new(),
        })
    }

    pub(crate) fn add(&mut self, subject: impl Into<Subject>, figures: Figures) {
        let rounds = self.rounds.entry(subject.into()).or_default();
        for (metric, value) in figures {
            rounds
                .entry(metric)
                .or_default()
                .push((value * 1e3).round() / 1e3);
        }
    }

    fn round_count(&self) -> usize {
        let series = self.rounds.values().flat_map(BTreeMap::values);
        series.map(Vec::len).max().unwrap_or(0)
    }

    /// The three cells of a table row, with one line for each metric.
    fn cells(&self, metrics: &[Metric]) -> String {
        let lines: Vec<_> = metrics.iter().map(|metric| self.line(*metric)).collect();
        let cell = |column: usize| {
            let texts: Vec<_> = lines.iter().map(|line| line[column].as_str()).collect();
            texts.join("<br>")
        };
        [0, 1, 2].map(cell).join(" | ")
    }

    /// Both medians, then the median and the range of the ratios of each round.
    fn line(&self, metric: Metric) -> [String; 3] {
        let stores = [Store::Etcd, Store::Muster];
        let mut ratios = self.ratios(stores, metric);
        let ratio = match [0.5, 0.0, 1.0].map(|share| quantile(&mut ratios, share)) {
            [Some(median), Some(low), Some(high)] => format!("{median:.2} ({low:.2}–{high:.2})"),
            _ => String::new(),
        };
        let [etcd, muster] = stores.map(|store| match metric {
            Metric::OutageMs | Metric::NoFaultMs => self.median_and_range(store, metric),
            _ => self.median(store, metric),
        });
        [etcd, muster, ratio]
    }

    fn median_and_range(&self, store: Store, metric: Metric) -> String {
        let mut values = self.values(store, metric);
        match [0.0, 1.0].map(|share| quantile(&mut values, share)) {
            [Some(low), Some(high)] => {
                format!("{} ({low:.0}–{high:.0})", self.median(store, metric))
            }
            _ => String::new(),
        }
    }

    fn proxy_cells(&self, metrics: &[Metric]) -> String {
        self.cells_beside_first(
            &[Proxy::Traefik, Proxy::Caddy, Proxy::Nginx, Proxy::Haproxy],
            metrics,
        )
    }

    fn template_cells(&self, metrics: &[Metric]) -> String {
        self.cells_beside_first(
            &[Renderer::ConsulTemplate, Renderer::Dialect, Renderer::Tera],
            metrics,
        )
    }

    /// One cell for each subject. Times are followed by their median ratio to the first subject's.
    fn cells_beside_first<S: Copy + PartialEq + Into<Subject>>(
        &self,
        subjects: &[S],
        metrics: &[Metric],
    ) -> String {
        let line = |subject: S, metric| {
            let median = self.median(subject, metric);
            let is_time = matches!(
                metric,
                Metric::CpuUs
                    | Metric::ChangeMs
                    | Metric::MedianMs
                    | Metric::StreamMs
                    | Metric::RouteMs
            );
            match quantile(&mut self.ratios([subjects[0], subject], metric), 0.5) {
                Some(ratio) if is_time && subject != subjects[0] => {
                    format!("{median} ({ratio:.2})")
                }
                _ => median,
            }
        };
        let cell = |subject: &S| {
            let lines: Vec<_> = metrics
                .iter()
                .map(|metric| line(*subject, *metric))
                .collect();
            lines.join("<br>")
        };
        subjects.iter().map(cell).collect::<Vec<_>>().join(" | ")
    }

    /// One cell with the name and median of each metric that was measured.
    fn fleet_cell(&self, metrics: &[Metric]) -> String {
        let lines = metrics.iter().filter_map(|metric| {
            let median = self.median(Store::Muster, *metric);
            (!median.is_empty()).then(|| format!("{metric:?}: {median}"))
        });
        lines.collect::<Vec<_>>().join("<br>")
    }

    /// One cell for each metric.
    fn growth_cells(&self, metrics: &[Metric]) -> String {
        let cells = metrics
            .iter()
            .map(|metric| self.median(Store::Muster, *metric));
        cells.collect::<Vec<_>>().join(" | ")
    }

    fn values(&self, subject: impl Into<Subject>, metric: Metric) -> Vec<f64> {
        let rounds = self.rounds.get(&subject.into());
        let values = rounds.and_then(|rounds| rounds.get(&metric));
        values.cloned().unwrap_or_default()
    }

    fn median(&self, subject: impl Into<Subject>, metric: Metric) -> String {
        let median = quantile(&mut self.values(subject, metric), 0.5);
        median.map_or_else(String::new, |median| metric.format(median))
    }

    /// The second subject's figure over the first one's, for each round.
    fn ratios(&self, subjects: [impl Into<Subject>; 2], metric: Metric) -> Vec<f64> {
        let [first, second] = subjects.map(|subject| self.values(subject, metric));
        let rounds = first.iter().zip(&second);
        rounds.map(|(first, second)| second / first).collect()
    }
}

/// Measurements by case name.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report(BTreeMap<String, Measurement>);

impl Report {
    pub(crate) fn read(path: Option<&Path>) -> Result<Self> {
        let Some(path) = path.filter(|path| path.exists()) else {
            return Ok(Self::default());
        };
        let report = serde_json::from_slice(&std::fs::read(path)?);
        Ok(report.map_err(|error| format!("failed to read {}: {error}", path.display()))?)
    }

    pub(crate) fn write(&self, path: &Path) -> Result<()> {
        Ok(std::fs::write(
            path,
            serde_json::to_string_pretty(self)? + "\n",
        )?)
    }

    pub(crate) fn insert(&mut self, case: &str, measurement: Measurement) {
        self.0.insert(case.to_owned(), measurement);
    }

    /// The tables of the stores, the proxies, the templates and the fleets, with the measured cases whose names are wanted.
    pub(crate) fn tables(&self, is_wanted: impl Fn(&str) -> bool) -> String {
        let stores = CASES.iter().filter(|case| is_wanted(case.name));
        let proxies = PROXY_CASES.iter().filter(|case| is_wanted(case.name));
        let templates = TEMPLATE_CASES.iter().filter(|case| is_wanted(case.name));
        let fleets = FLEET_CASES.iter().filter(|case| is_wanted(case.name));
        let (growth, fleets): (Vec<_>, Vec<_>) =
            fleets.partition(|case| case.name.starts_with(GROWTH));
        [
            self.table(STORE_HEAD, stores, Measurement::cells),
            self.table(PROXY_HEAD, proxies, Measurement::proxy_cells),
            self.table(TEMPLATE_HEAD, templates, Measurement::template_cells),
            self.table(FLEET_HEAD, fleets.into_iter(), Measurement::fleet_cell),
            self.table(GROWTH_HEAD, growth.into_iter(), Measurement::growth_cells),
        ]
        .concat()
    }

    /// One row for each of `cases` that was measured, and the conditions below. Empty without a row.
    fn table<'a, F: 'a>(
        &self,
        head: &str,
        cases: impl Iterator<Item = &'a Case<F>>,
        cells: fn(&Measurement, &[Metric]) -> String,
    ) -> String {
        let rows = Vec::from_iter(cases.filter_map(|case| Some((case, self.0.get(case.name)?))));
        if rows.is_empty() {
            return String::new();
        }
        let mut table = head.to_owned();
        for (case, measured) in &rows {
            let cells = cells(measured, case.headline);
            table += &format!("| `{}` | {} | {cells} |\n", case.name, case.about);
        }
        let measurements = Vec::from_iter(rows.into_iter().map(|(_, measured)| measured));
        format!("{table}\n{}\n\n", method(&measurements))
    }

    /// Replaces the tables between the markers of a document.
    pub(crate) fn publish(&self, path: &Path) -> Result<()> {
        let updated = self.updated(&std::fs::read_to_string(path)?);
        let updated = updated
            .ok_or_else(|| format!("{} lacks `{BEGIN}CASES -->` or `{END}`", path.display()))?;
        Ok(std::fs::write(path, updated)?)
    }

    fn updated(&self, document: &str) -> Option<String> {
        let (before, rest) = document.split_once(BEGIN)?;
        let (names, rest) = rest.split_once(" -->")?;
        let (_, after) = rest.split_once(END)?;
        let tables = self.tables(|case| names.split(' ').any(|name| name == case));
        let after = self.updated(after).unwrap_or_else(|| after.to_owned());
        Some(format!(
            "{before}{BEGIN}{names} -->\n\n{tables}{END}{after}"
        ))
    }
}

/// One line with the conditions of a table's rows. It names every machine and version, so a mixed table shows as such.
fn method(rows: &[&Measurement]) -> String {
    let span = |[first, last]: [String; 2]| match first == last {
        true => first,
        false => format!("{first} to {last}"),
    };
    let rounds = || rows.iter().map(|row| row.round_count());
    let rounds = span([rounds().min(), rounds().max()].map(|end| end.unwrap_or(0).to_string()));
    let dates = || rows.iter().map(|row| row.date.clone());
    let dates = span([dates().min(), dates().max()].map(Option::unwrap_or_default));
    let machines = BTreeSet::from_iter(rows.iter().map(|row| row.machine.as_str()));
    let machines = Vec::from_iter(machines).join(" and on ");
    let mut versions = Vec::new();
    for version in rows.iter().flat_map(|row| &row.versions) {
        if !versions.contains(&version.as_str()) {
            versions.push(version.as_str());
        }
    }
    let versions = versions.join(", ");
    format!("Measured {dates} on {machines}; rounds: {rounds}; {versions}.")
}

/// The value at `share` of the sorted `values`, interpolated between its neighbours.
pub(crate) fn quantile(values: &mut [f64], share: f64) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let rank = values.len().checked_sub(1)? as f64 * share;
    let (below, above) = (values[rank.floor() as usize], values[rank.ceil() as usize]);
    Some(below + (above - below) * rank.fract())
}

fn version(program: &Path) -> Result<String> {
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| {
        format!(
            "failed to run {}: {error}; set --etcd, --consul-template or --muster",
            program.display()
        )
    })?;
    // consul-template prints it on stderr.
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text);
    Ok(text
        .lines()
        .next()
        .unwrap_or_default()
        .replace(" Version:", "")
        .replace(" ()", ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ratios_compare_runs_of_the_same_round() {
        let mut measurement = Measurement::default();
        for (etcd, muster) in [(100.0, 400.0), (300.0, 300.0), (200.0, 600.0)] {
            measurement.add(Store::Etcd, [(Metric::PerSecond, etcd)].into());
            measurement.add(Store::Muster, [(Metric::PerSecond, muster)].into());
        }
        assert_eq!(
            measurement.cells(&[Metric::PerSecond]),
            "200/s | 400/s | 3.00 (1.00–4.00)"
        );
        measurement.add(Store::Etcd, [(Metric::CpuUs, 80.0)].into());
        measurement.add(Store::Muster, [(Metric::CpuUs, 16.0)].into());
        assert_eq!(
            measurement.cells(&[Metric::PerSecond, Metric::CpuUs]),
            "200/s<br>80.0 µs | 400/s<br>16.0 µs | 3.00 (1.00–4.00)<br>0.20 (0.20–0.20)"
        );
        assert_eq!(quantile(&mut [4.0, 1.0], 0.5), Some(2.5));
    }

    #[test]
    fn outages_have_their_range() {
        let mut measurement = Measurement::default();
        for (etcd, muster) in [(1_000.0, 10.0), (2_000.0, 40.0), (1_200.0, 12.0)] {
            measurement.add(Store::Etcd, [(Metric::OutageMs, etcd)].into());
            measurement.add(Store::Muster, [(Metric::OutageMs, muster)].into());
        }
        assert_eq!(
            measurement.cells(&[Metric::OutageMs]),
            "1200 ms (1000–2000) | 12.0 ms (10–40) | 0.01 (0.01–0.02)"
        );
    }

    #[test]
    fn the_times_of_proxies_are_compared_with_traefik() {
        let mut measurement = Measurement::default();
        for (proxy, cpu) in [(Proxy::Traefik, 120.0), (Proxy::Nginx, 30.0)] {
            measurement.add(proxy, [(Metric::CpuUs, cpu), (Metric::Held, 7.0)].into());
        }
        assert_eq!(
            measurement.proxy_cells(&[Metric::CpuUs, Metric::Held]),
            "120 µs<br>7 | <br> | 30.0 µs (0.25)<br>7 | <br>"
        );
    }

    #[test]
    fn a_table_has_one_line_of_method_that_hides_no_version() {
        let row = |date: &str, muster: &str, rounds| {
            let mut row = Measurement {
                date: date.to_owned(),
                machine: "EPYC, 2 cores".to_owned(),
                versions: vec![muster.to_owned(), "etcd 3.7.1".to_owned()],
                ..Measurement::default()
            };
            (0..rounds).for_each(|_| row.add(Store::Muster, [(Metric::CpuUs, 1.0)].into()));
            row
        };
        let new = row("2026-12-28", "muster 0.3.0", 3);
        assert_eq!(
            method(&[&new, &new]),
            "Measured 2026-12-28 on EPYC, 2 cores; rounds: 3; muster 0.3.0, etcd 3.7.1."
        );
        assert_eq!(
            method(&[&new, &row("2026-12-26", "muster 0.1.0", 1)]),
            "Measured 2026-12-26 to 2026-12-28 on EPYC, 2 cores; rounds: 1 to 3; muster 0.3.0, etcd 3.7.1, muster 0.1.0."
        );
    }

    #[test]
    fn the_published_tables_match_the_data() {
        let own = Path::new(env!("CARGO_MANIFEST_DIR"));
        let report = Report::read(Some(&own.join("benchmarks.json"))).unwrap();
        for page in ["reference/benchmarks.md", "reference/scale.md"] {
            let text = std::fs::read_to_string(own.join("../../docs").join(page)).unwrap();
            assert_eq!(report.updated(&text), Some(text), "{page}");
        }
    }
}
