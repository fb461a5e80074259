//! Writes Prometheus' text format.
//! Callers own the metric names and values.

use std::fmt::{Display, Write as _};

/// A page of metrics under construction.
#[derive(Default)]
pub struct Exposition(String);

#[derive(Clone, Copy, Debug)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

impl Exposition {
    /// Begins a metric; its samples follow.
    pub fn metric(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
        };
        // Writing to a string does not fail, here and below.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    /// One sample. Label values are escaped.
    pub fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.0.push_str(name);
        for (at, (label, text)) in labels.iter().enumerate() {
            let text = text
                .replace('\\', "\\\\")
                .replace('"', "\\\"")
                .replace('\n', "\\n");
            let open = if at == 0 { '{' } else { ',' };
            let _ = write!(self.0, "{open}{label}=\"{text}\"");
        }
        if !labels.is_empty() {
            self.0.push('}');
        }
        let _ = writeln!(self.0, " {value}");
    }

    /// A metric of one sample.
    pub fn single(&mut self, name: &str, kind: Kind, help: &str, value: impl Display) {
        self.metric(name, kind, help);
        self.sample(name, &[], value);
    }

    /// A metric with one sample for each set of labels.
    pub fn labelled<'a, const N: usize>(
        &mut self,
        name: &str,
        kind: Kind,
        help: &str,
        samples: impl IntoIterator<Item = ([(&'a str, &'a str); N], u64)>,
    ) {
        self.metric(name, kind, help);
        for (labels, value) in samples {
            self.sample(name, &labels, value);
        }
    }

    /// Writes a histogram in seconds from non-cumulative buckets in microseconds. `counts` has one more element than
    /// `bounds_us`: the overflow bucket.
    pub fn seconds(
        &mut self,
        name: &str,
        help: &str,
        bounds_us: &[u64],
        counts: &[u64],
        sum_us: u64,
    ) {
        self.metric(name, Kind::Histogram, help);
        self.times(name, &[], bounds_us, counts, sum_us);
    }

    /// The samples of one histogram among several that differ by labels; see [`Exposition::seconds`].
    pub fn times(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        bounds_us: &[u64],
        counts: &[u64],
        sum_us: u64,
    ) {
        debug_assert_eq!(counts.len(), bounds_us.len() + 1);
        let buckets = bounds_us
            .iter()
            .map(|bound| seconds(*bound))
            .zip(counts.iter().copied());
        self.buckets(name, labels, buckets, counts.iter().sum(), seconds(sum_us));
    }

    /// Writes the samples of one histogram. Each bucket is an upper bound and its non-cumulative count; `count` is the
    /// total, including overflow.
    pub fn buckets(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        buckets: impl Iterator<Item = (f64, u64)>,
        count: u64,
        sum: f64,
    ) {
        let bucket = format!("{name}_bucket");
        let mut cumulated = 0;
        for (bound, in_bucket) in buckets {
            cumulated += in_bucket;
            self.sample(
                &bucket,
                &[labels, &[("le", &bound.to_string())]].concat(),
                cumulated,
            );
        }
        self.sample(&bucket, &[labels, &[("le", "+Inf")]].concat(), count);
        self.sample(&format!("{name}_sum"), labels, sum);
        self.sample(&format!("{name}_count"), labels, count);
    }

    pub fn text(self) -> String {
        self.0
    }
}

fn seconds(us: u64) -> f64 {
    // Exact to 2^53 µs, some 285 years.
    us as f64 / 1e6
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metrics_page_is_formatted() {
        let mut page = Exposition::default();
        page.single("up", Kind::Gauge, "It runs.", 1);
        page.metric("calls_total", Kind::Counter, "Calls.");
        page.sample("calls_total", &[("code", "OK"), ("type", "unary")], 3);
        page.seconds("took_seconds", "Time.", &[500, 2000], &[1, 0, 2], 5500);
        page.times("peer_seconds", &[("To", "a")], &[1000], &[1, 1], 3000);
        assert_eq!(
            page.text(),
            "# HELP up It runs.
# TYPE up gauge
up 1
# HELP calls_total Calls.
# TYPE calls_total counter
calls_total{code=\"OK\",type=\"unary\"} 3
# HELP took_seconds Time.
# TYPE took_seconds histogram
took_seconds_bucket{le=\"0.0005\"} 1
took_seconds_bucket{le=\"0.002\"} 1
took_seconds_bucket{le=\"+Inf\"} 3
took_seconds_sum 0.0055
took_seconds_count 3
peer_seconds_bucket{To=\"a\",le=\"0.001\"} 1
peer_seconds_bucket{To=\"a\",le=\"+Inf\"} 2
peer_seconds_sum{To=\"a\"} 0.003
peer_seconds_count{To=\"a\"} 2
"
        );
    }
}
