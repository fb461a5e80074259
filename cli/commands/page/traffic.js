// The requests that the front ends have counted. The member computes the value of a key below PREFIX for each read, with
// the figures and verdicts of `muster traffic`.

import { bytesOf } from "./bytes.js";
import { breakable, columns, h } from "./dom.js";
import { milliseconds, number, rounded } from "./format.js";
import { range } from "./gateway.js";
import * as plot from "./plot.js";
import { json, toHost } from "./registry.js";

const PREFIX = "/muster/traffic/";
// With a silent front end, an answer takes 1.5 s more.
const POLL_MS = 2_000;
// For a store that has no figures, or refuses them.
const UNAVAILABLE_MS = 30_000;
// Failing instances come first.
const INSTANCES_MAX = 100;

/** Returns the `summary`, or the `reason` why there is none, and the `pause` until the next read. Throws without a response. */
const read = async (query) => {
  try {
    const { pairs } = await range(bytesOf(PREFIX + JSON.stringify(query)), "", { serializable: true });
    const summary = json(pairs[0]?.value ?? "");
    if (Array.isArray(summary?.routes)) return { summary, pause: POLL_MS };
    return { reason: "only the store of muster up can ask the proxies", pause: UNAVAILABLE_MS };
  } catch (error) {
    if (!error.status) throw error;
    return error.status === 403 ? { reason: `no permission to read ${PREFIX}`, pause: UNAVAILABLE_MS } : { reason: error.message, pause: POLL_MS };
  }
};

/** The routes that have had errors, as `muster doctor` reads them. */
export const readErrors = () => read({ only_errors: true });

/** Says whose requests are missing in the result of a read. */
export const drawMissing = ({ summary, reason }) => {
  if (!summary) return reason && h("p.muted", `Requests are not shown: ${reason}.`);
  return Object.entries(summary.silent).map(([name, why]) => h("p.warn", `The requests at ${name} are not included: ${why}.`));
};

export class Traffic {
  constructor(changed) {
    this.changed = changed;
  }

  /** Keeps the figures of one route current while it is drawn. */
  async follow(route) {
    if (this.poll?.route === route && this.poll.isBusy) return;
    if (this.poll?.route !== route) this.poll = { route };
    if (document.hidden) return;
    const poll = Object.assign(this.poll, { isBusy: true });
    const { summary, reason, pause = POLL_MS } = await read({ route }).catch((error) => ({ reason: error.message }));
    Object.assign(poll, { summary, reason });
    this.changed();
    setTimeout(() => {
      poll.isBusy = false;
      this.changed();
    }, pause);
  }

  /** The section of a route's view. */
  draw() {
    const summary = this.poll?.summary;
    const route = summary?.routes[0];
    const shown = route?.instances.filter((one) => one.requests > 0 || (one.serves && one.instance)).slice(0, INSTANCES_MAX);
    return this.poll && h(
      "div.traffic",
      h("h3", "Traffic"),
      shown?.map(({ note }) => note && h("p.warn", note)),
      drawMissing(this.poll),
      summary && !route && h("p.muted", "No proxy counts this route."),
      route && [
        plot.draw(route),
        h(
          "div.counts",
          h(
            "table",
            columns("Last minute", "Requests", "Per second", "4xx", "5xx", "Median", "p99"),
            h("tbody", shown.map((one) => row(nameOf(one), one)), shown.length !== 1 && row("all", route)),
          ),
        ),
        Object.entries(summary.partial).map(([name, why]) => h("p.muted", `${name} ${why}.`)),
      ],
    );
  }
}

const nameOf = ({ instance, serves }) => {
  if (!instance) return "the proxy’s own answers";
  const host = h("a.quiet", { href: toHost(instance.host) }, instance.host);
  return [breakable(instance.container), !serves && " (out)", h("small", " on ", host, instance.image && breakable(`, ${instance.image}`))];
};

const row = (name, one) => {
  const share = (count) => (one.requests === 0 ? "–" : `${rounded((100 * count) / one.requests)} %`);
  return h(
    "tr",
    h("th", { scope: "row" }, name),
    h("td", { "data-label": "Requests" }, number(one.requests)),
    h("td", { "data-label": "Per second" }, rounded(one.per_second)),
    h("td", { "data-label": "4xx" }, share(one.status_4xx)),
    h(one.problem ? "td.bad" : "td", { "data-label": "5xx" }, share(one.status_5xx)),
    h("td", { "data-label": "Median" }, milliseconds(one.median_ms)),
    h("td", { "data-label": "p99" }, milliseconds(one.p99_ms)),
  );
};
