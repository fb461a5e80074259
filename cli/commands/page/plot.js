// Plots a route's last 15 minutes: requests by status, and durations. Dashed lines mark the changes of its instances.
// A drawing is one unit wide for each step and is stretched to fit, so all text is outside it.

import { h } from "./dom.js";
import { duration, milliseconds, number, rounded } from "./format.js";

// As in lib/catalog/src/traffic.rs.
const STEP_SECONDS = 5;
const STEPS = 180;
const HEIGHT = 100;
// The marks have the others.
const LISTED_CHANGES_MAX = 4;

export const draw = ({ history = [], changes = [] }) => {
  const rates = (count) => history.map((step) => count(step) / STEP_SECONDS);
  const all = rates((step) => step.requests);
  const slow = history.map((step) => step.p99_ms);
  const [rateMax, msMax] = [ceiling(all, 1), ceiling(slow, 10)];
  const frame = (name, legend, scale, shapes) =>
    h(
      "figure.plot",
      h("figcaption", h("b", name), Object.entries(legend).map(([kind, text]) => h(`span.is-${kind}`, text))),
      h("div.scale", [...scale, "0"].map((text) => h("span", text))),
      h(
        "svg",
        { viewBox: `0 0 ${STEPS} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": `${name} in the last 15 minutes` },
        h("rect.is-unknown", { width: STEPS - history.length, height: HEIGHT }, h("title", "not counted")),
        h("path.grid", { d: `M0 ${HEIGHT / 2}H${STEPS}M${STEPS / 3} 0V${HEIGHT}M${(2 * STEPS) / 3} 0V${HEIGHT}` }),
        shapes,
        history.map((step, at) => h("rect.step", { x: STEPS - at - 1, width: 1, height: HEIGHT }, h("title", stepText(step, at)))),
        changes.map((one) => h("path.mark", { d: `M${STEPS - one.seconds_ago / STEP_SECONDS} 0V${HEIGHT}` }, h("title", changeText(one)))),
      ),
      h("div.times", ["15m", "10m", "5m", "now"].map((text) => h("span", text))),
    );
  const unknown = history.length < STEPS && { unknown: "not counted" };
  return [
    frame(
      "Requests per second",
      { other: "1xx to 3xx", "4xx": "4xx", hang: "no response", "5xx": "5xx", change: "change of instances", ...unknown },
      [rateMax, rateMax / 2].map(number),
      [
        h("path.area.is-other", { d: area(all, rateMax) }),
        h("path.area.is-4xx", { d: area(rates((step) => step.status_4xx + step.status_5xx), rateMax) }),
        h("path.area.is-hang", { d: area(rates((step) => (step.abandoned ?? 0) + step.status_5xx), rateMax) }),
        h("path.area.is-5xx", { d: area(rates((step) => step.status_5xx), rateMax) }),
      ],
    ),
    frame("Duration", { median: "median", p99: "99th percentile" }, [msMax, msMax / 2].map(milliseconds), [
      h("path.curve.is-p99", { d: curve(slow, msMax) }),
      h("path.curve.is-median", { d: curve(history.map((step) => step.median_ms), msMax) }),
    ]),
    h("ol.marks", changes.slice(-LISTED_CHANGES_MAX).toReversed().map((one) => h("li", changeText(one)))),
  ];
};

/** The next round number that no value exceeds. */
const ceiling = (values, least) => {
  const most = Math.max(least, ...values);
  const power = 10 ** Math.floor(Math.log10(most));
  return power * [1, 2, 4, 6, 8, 10].find((factor) => factor * power >= most);
};

const heightOf = (value, max) => (HEIGHT * (1 - value / max)).toFixed(1);

/** The values run from right to left. */
const area = (values, max) => `M${STEPS} ${HEIGHT}${values.map((value) => `V${heightOf(value, max)}h-1`).join("")}V${HEIGHT}z`;

/** A step without requests has no duration, and leaves a gap. */
const curve = (values, max) =>
  values
    .map((value, at) => (value === null ? "" : `${(values[at - 1] ?? null) === null ? "M" : "L"}${STEPS - at} ${heightOf(value, max)}h-1`))
    .join("");

const stepText = (step, at) =>
  `${duration((at + 1) * STEP_SECONDS)} ago: ${rounded(step.per_second)} per second; ` +
  `${step.status_4xx - (step.abandoned ?? 0)} of ${step.requests} with 4xx, ${step.status_5xx} with 5xx; ` +
  (step.abandoned ? `${step.abandoned} without a response; ` : "") +
  `median ${milliseconds(step.median_ms)}, p99 ${milliseconds(step.p99_ms)}`;

const changeText = ({ seconds_ago, instance: { container, host, image }, serves }) =>
  `${duration(seconds_ago)} ago: ${container} on ${host}${image && ` (${image})`} ${serves ? "began" : "ceased"} to serve`;
