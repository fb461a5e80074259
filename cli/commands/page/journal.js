// Recent instance changes, newest first, from the store's history and from live events.

import { breakable, h } from "./dom.js";
import { differences, instanceOf } from "./registry.js";
import { clock, matches } from "./format.js";

const CHANGES_MAX = 200;
// The colour of an event, by the state that its record has.
const TONES = { up: "good", down: "bad" };

export class Journal {
  constructor(prefix) {
    this.prefix = prefix;
    this.entries = [];
  }

  /** Records a Mirror event. `observed.at` is its time, or an upper bound if `observed.isLatest` is set. */
  note({ pair, isDeleted }, before, observed) {
    const was = before && instanceOf(this.prefix, before);
    const is = isDeleted ? null : instanceOf(this.prefix, pair);
    const instance = is ?? was;
    if (!instance) return;
    let labels;
    if (!is) labels = ["gone"];
    else if (!was) labels = is.state === "up" ? ["new"] : ["new", is.state];
    else labels = differences(was, is);
    if (labels.length === 0) return;
    const id = `${pair.revision} ${pair.key}`;
    if (this.entries.some((entry) => entry.id === id)) return;
    // Only records have a timestamp; deletions do not.
    const recorded = Date.parse(is?.record?.updated_at ?? "");
    const time = Number.isNaN(recorded) ? observed : { at: new Date(recorded) };
    this.entries.unshift({ id, instance, labels, revision: pair.revision, tone: is ? TONES[is.state] : "muted", ...time });
    this.entries.length = Math.min(this.entries.length, CHANGES_MAX);
  }

  /** Draws the changes of some services, or of all if `services` is null. `ended` has the times at which containers stopped. */
  draw(query, services = null, ended = {}) {
    for (const entry of this.entries.filter(({ isLatest, labels }) => isLatest && labels[0] === "gone")) {
      const at = new Date(ended[String(entry.instance.record?.container?.id).slice(0, 12)]);
      // A container may have stopped once more since.
      if (at <= entry.at && this.entries.find(({ instance }) => instance.key === entry.instance.key) === entry) {
        Object.assign(entry, { at, isLatest: false });
      }
    }
    // An event without a time of its own has happened before the next one.
    let next;
    for (const entry of this.entries) {
      if (entry.isLatest && next < entry.at) entry.at = next;
      next = entry.at;
    }
    const found = this.entries.filter(
      ({ instance, labels }) =>
        matches([instance.service, instance.address, labels, instance.record && originOf(instance.record)], query) &&
        (services === null || services.some((name) => isOf(instance, name))),
    );
    if (found.length === 0) return h("p.empty", "No recent events.");
    return h(
      "ol.journal",
      found.map(({ id, instance, labels, at, isLatest, revision, tone }) =>
        h(
          "li",
          { "data-key": id },
          h(
            "time",
            at ? { datetime: at.toISOString(), title: `revision ${revision}` } : null,
            at ? `${isLatest ? "before " : ""}${clock(at)}` : `revision ${revision}`,
          ),
          h("span.what", h("b", breakable(instance.service)), " ", h("span.mono", instance.address)),
          h(`span.change.${tone ?? "warn"}`, labels.join(", ")),
          instance.record && h("small.origin", breakable(originOf(instance.record))),
        ),
      ),
    );
  }
}

/** The registrator adds the port to the name if a container has several. */
const isOf = ({ service, record }, name) => service === name || service === `${name}-${record?.container?.port}`;

/** Tells apart the instances of several hosts, which have the same addresses. */
const originOf = ({ node, container }) => (container ? `${container.name} on ${node}, ${container.image}` : `on ${node}`);
