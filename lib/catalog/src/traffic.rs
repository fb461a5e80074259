//! The requests that front ends have counted. A client reads the key of a [`Query`]. That key is never stored: the member
//! asks each front end for a [`Sample`], and answers with their [`Summary`]. Fields are only ever added.

mod summary;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

pub use self::summary::{FAILING_ERRORS_MIN, Figures, InstanceSummary, RouteSummary, Summary};
use crate::record::Record;

/// Followed by a [`Query`] as JSON.
pub const PREFIX: &str = "/muster/traffic/";
/// The resolution of windows and of the history.
pub const STEP_SECONDS: u32 = 5;
pub const HISTORY_SECONDS: u32 = 900;
/// A [`Streak`] with fewer errors, and within this time, may come from one client that has reloaded a broken page.
const BRIEF_ERRORS: u64 = 10;
const BRIEF_MS: u64 = 30_000;
/// Stands for the route of requests that the proxy answers before it has chosen one.
pub const NO_ROUTE: &str = "(no route)";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    /// Only this route, as `muster routes` prints it. The answer then has its history.
    pub route: Option<String>,
    /// Only the routes of these services; empty for all.
    pub services: Vec<String>,
    /// Only routes with recent errors or [`RouteSample::forwarders`], or with an instance that has not recovered from a failure.
    pub only_errors: bool,
    /// The window. It begins up to one step earlier.
    pub seconds: u32,
    /// Also ask for the [`Connections`] through links.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub connections: bool,
}

/// The connections through one grant's socket for a service, on one host.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Connections {
    pub service: String,
    pub host: String,
    /// Empty for the links of the host's operator.
    pub grant: String,
    /// Those that have reached an instance within the window.
    pub opened: usize,
    pub open: usize,
    /// Those that have reached none within the window.
    pub refused: usize,
}

impl Default for Query {
    fn default() -> Self {
        Self {
            route: None,
            services: Vec::new(),
            only_errors: false,
            seconds: 60,
            connections: false,
        }
    }
}

impl Query {
    #[must_use]
    pub fn of_errors() -> Self {
        Self {
            only_errors: true,
            ..Self::default()
        }
    }

    #[must_use]
    pub fn of_route(route: &crate::route::Route) -> Self {
        Self {
            route: Some(route.to_string()),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn key(&self) -> String {
        // Serialising strings and numbers cannot fail.
        PREFIX.to_owned() + &serde_json::to_string(self).unwrap_or_default()
    }

    #[must_use]
    pub fn from_key(key: &[u8]) -> Option<Self> {
        serde_json::from_slice(key.strip_prefix(PREFIX.as_bytes())?).ok()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Instance {
    pub host: String,
    /// The container's name, or the id of a static service.
    pub container: String,
    pub container_id: String,
    pub image: String,
    /// See [`crate::relay::instance_id`].
    pub id: String,
}

impl Instance {
    #[must_use]
    pub fn of(record: &Record) -> Self {
        let container = record.container.as_ref();
        let line = crate::agent::line;
        Self {
            host: line(&record.node),
            container: line(container.map_or(&record.id, |one| &one.name)),
            container_id: line(container.map_or("", |one| &one.id)),
            image: line(container.map_or("", |one| &one.image)),
            id: crate::relay::instance_id(record),
        }
    }
}

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} on {}", self.container, self.host)?;
        match self.image.as_str() {
            "" => Ok(()),
            image => write!(f, " ({image})"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    pub requests: u64,
    /// Those with a status of 5xx.
    pub errors: u64,
}

impl Tally {
    /// Whether the share of errors is above 5 % by more than chance explains: four standard deviations, because the counts are
    /// judged at every look.
    #[must_use]
    pub fn is_above_tolerance(self) -> bool {
        let tolerated = self.requests as f64 * 0.05;
        self.errors as f64 > tolerated + 4.0 * (tolerated * 0.95).sqrt()
    }

    /// `classes` has the requests with 1xx to 5xx.
    #[must_use]
    pub fn of(classes: &[u64; 5]) -> Self {
        Self {
            requests: classes.iter().sum(),
            errors: classes[4],
        }
    }

    pub const fn add(&mut self, other: Self) {
        self.requests += other.requests;
        self.errors += other.errors;
    }
}

/// The requests of one period.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Counts {
    pub per_second: f64,
    /// The requests with 1xx to 5xx.
    pub classes: [u64; 5],
    /// Those with 4xx whose clients have given up waiting.
    pub abandoned: u64,
    /// By the upper bound of a bucket in milliseconds: its requests, and the sum of their milliseconds.
    pub durations: BTreeMap<u32, (u64, u64)>,
}

impl Counts {
    pub fn add_durations(&mut self, bound_ms: u32, requests: u64, sum_ms: u64) {
        let bucket = self.durations.entry(bound_ms).or_default();
        *bucket = (bucket.0 + requests, bucket.1 + sum_ms);
    }

    fn add(&mut self, other: &Self) {
        self.per_second += other.per_second;
        self.abandoned += other.abandoned;
        for (own, other) in self.classes.iter_mut().zip(other.classes) {
            *own += other;
        }
        for (bound_ms, (requests, sum_ms)) in &other.durations {
            self.add_durations(*bound_ms, *requests, *sum_ms);
        }
    }

    /// The mean of the bucket that holds the percentile.
    fn percentile_ms(&self, percent: u64) -> Option<u64> {
        let all: u64 = self.durations.values().map(|bucket| bucket.0).sum();
        let mut below = 0;
        let (requests, sum_ms) = self.durations.values().find(|bucket| {
            below += bucket.0;
            below * 100 >= all * percent
        })?;
        (sum_ms + requests / 2).checked_div(*requests)
    }
}

/// An instance began or ceased to take the requests of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Change {
    pub seconds_ago: u64,
    pub instance: Instance,
    pub serves: bool,
}

/// One front end's answer to a query.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sample {
    /// See [`crate::agent::FrontEnd::dest`].
    pub dest: String,
    /// Why it does not count.
    pub refusal: Option<String>,
    /// How long it has been counting.
    pub seconds: u64,
    /// Whether it fell so far behind its proxy within the window that it may have missed requests.
    pub has_gap: bool,
    pub routes: BTreeMap<String, RouteSample>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RouteSample {
    pub service: String,
    /// `None` stands for the answers that the proxy gave itself.
    pub instances: Vec<(Option<Instance>, InstanceSample)>,
    /// Each complete step, the latest first.
    pub history: Vec<Counts>,
    pub changes: Vec<Change>,
    /// The private senders that have passed on a public client's address within the window, and that the proxy has refused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub forwarders: Vec<IpAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct InstanceSample {
    /// Whether it takes new requests.
    pub serves: bool,
    pub window: Counts,
    /// The requests by which it is judged.
    pub recent: Tally,
    /// Those of them whose clients have given up waiting.
    pub abandoned: u64,
    pub total: Tally,
    pub streak: Streak,
}

/// The requests since an instance began to fail. Unlike the recent ones, they never expire. A streak ends with a status below 500,
/// except for the assets of an error page. Times are milliseconds before the sample.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Streak {
    /// Those with a status of 5xx.
    pub errors: u64,
    /// Those whose clients have given up waiting.
    pub abandoned: u64,
    /// The answered requests for assets, which have not ended the streak.
    pub assets: u64,
    /// When the first error occurred, if that is known.
    pub began_ms_ago: Option<u64>,
    /// When the last one failed.
    pub failure_ms_ago: u64,
    /// When a response last showed that the instance works.
    pub success_ms_ago: Option<u64>,
}

impl Streak {
    /// Whether it has too few errors, in too short a time, to show a lasting outage.
    #[must_use]
    pub fn is_brief(&self) -> bool {
        let is_short = |began: u64| began.saturating_sub(self.failure_ms_ago) < BRIEF_MS;
        self.abandoned == 0 && self.errors < BRIEF_ERRORS && self.began_ms_ago.is_some_and(is_short)
    }

    /// Adds the streak of the same instance at another proxy.
    fn join(self, other: Self) -> Self {
        let began = self.began_ms_ago.zip(other.began_ms_ago);
        Self {
            errors: self.errors + other.errors,
            abandoned: self.abandoned + other.abandoned,
            assets: self.assets + other.assets,
            began_ms_ago: began.map(|(own, other)| own.max(other)),
            failure_ms_ago: self.failure_ms_ago.min(other.failure_ms_ago),
            success_ms_ago: None,
        }
    }
}
