// The list of services with their instances. Services with an instance that is down come first.

import { shown } from "./bytes.js";
import { columns, h } from "./dom.js";
import { instanceAge, matches, toEntry } from "./registry.js";
import { check, hostLink, nameIn, reasonRow, rowKey } from "./service.js";
import { STATES, rank, state } from "./state.js";
import { holds, number, plural } from "./format.js";

// 8 instances per service are easy to scan; those that are not up come first.
const SHOWN_AT_FIRST = 8;
// 400 rows render in a few milliseconds. Beyond that, unhealthy services come first and the search finds the rest.
const ROWS_MAX = 400;

export class Services {
  constructor(prefix) {
    this.prefix = prefix;
    this.expanded = new Set();
    /** The only state that is shown; null for all. */
    this.only = null;
  }

  /** Toggles the state filter, or expands or collapses a service. */
  do(action, name) {
    if (action === "only") this.only = this.only === name ? null : name;
    else if (action === "whole" && !this.expanded.delete(name)) this.expanded.add(name);
  }

  /** `names` is the result of `namesOf`, and the last argument that of `findings`. */
  draw(all, names, query, { missing, lines }) {
    return [this.summary(all, missing), h("div", lines), all.length ? this.rows(all, names, query) : this.emptyState()];
  }

  summary(all, missing) {
    const services = new Set(all.map(({ service }) => service)).size;
    const counts = STATES.toReversed()
      .map((word) => [word, all.filter(({ state }) => state === word).length])
      .filter(([, count]) => count > 0);
    return h(
      "p.summary",
      h("strong", plural(services, "service")),
      h("span", plural(all.length, "instance")),
      missing.length > 0 && state("down", `${number(missing.length)} missing`),
      counts.map(([word, count]) =>
        h(
          "button.plain",
          { "data-do": "only", "data-name": word, "aria-pressed": String(this.only === word) },
          state(word, `${number(count)} ${word}`),
        ),
      ),
    );
  }

  emptyState() {
    return h(
      "div.empty",
      h("p", `No services below ${shown(this.prefix)}`),
      h("p", "To register services, run ", h("code", "muster registrator"), " on each host that runs containers."),
    );
  }

  rows(all, names, query) {
    const isNamed = ({ service }) => names(service).some(({ text }) => holds(text, query));
    const services = new Map();
    for (const instance of all) {
      if (!(matches(instance, query) || isNamed(instance)) || (this.only && instance.state !== this.only)) continue;
      if (!services.has(instance.service)) services.set(instance.service, []);
      services.get(instance.service).push(instance);
    }
    if (services.size === 0 && query) return h("p.empty", `No results for “${query}”.`);
    if (services.size === 0) return h("p.empty", `No instances in state “${this.only}”.`);
    const sorted = [...services].sort(([a], [b]) => (a < b ? -1 : 1));
    let rows = 0;
    for (const [, instances] of sorted) {
      instances.sort((a, b) => rank(a) - rank(b) || (a.id < b.id ? -1 : 1));
      rows += Math.min(instances.length, SHOWN_AT_FIRST);
    }
    // Other states pass within seconds, and would make the rows jump.
    const order = (instance) => (rows > ROWS_MAX ? rank(instance) : Number(instance.state !== "down"));
    sorted.sort(([, [a]], [, [b]]) => order(a) - order(b));
    let left = ROWS_MAX;
    const bodies = [];
    for (const [name, instances] of sorted) {
      if (left <= 0) break;
      const shownNow = instances.slice(0, this.expanded.has(name) ? left : Math.min(left, SHOWN_AT_FIRST));
      left -= shownNow.length;
      bodies.push(this.service(name, instances, shownNow, names(name)));
    }
    const hidden = services.size - bodies.length;
    return [
      h("table.services", columns("Service", "State", "Address", "Host", "Container", "Image", "Check", "Age"), bodies),
      hidden > 0 && h("p.empty", `${plural(hidden, "more service")}: search for them.`),
    ];
  }

  service(name, instances, shownNow, names) {
    const href = toEntry("service", this.prefix, name);
    const up = instances.filter((instance) => instance.state === "up").length;
    const isExpanded = this.expanded.has(name);
    const more = instances.length - shownNow.length;
    const count = up < instances.length ? h("span.count.warn", `${up} of ${instances.length} up`) : h("span.count", `${up}`);
    const heading = h("th.name", { scope: "rowgroup", "data-key": "\0name" }, h("a", { href, title: name }, name), " ", count);
    // Routes and DNS names belong to the service, so they stand beside its name and above its instances.
    const links = [names.slice(0, SHOWN_AT_FIRST).map(({ link }) => [link(), " "]), names.length > SHOWN_AT_FIRST && "…"];
    return h(
      "tbody",
      { "data-key": name },
      names.length > 0 && h("tr.names", { "data-key": "\0names" }, heading, h("td", { colspan: 7 }, links)),
      shownNow.map((instance, at) => [
        h(
          "tr",
          { "data-key": rowKey(instance) },
          at === 0 && names.length === 0 ? heading : h("td.name", { "data-key": "\0blank" }),
          h("td.status", state(instance.state)),
          h("td.address", h("a.row", { href, title: instance.address }, instance.address)),
          h("td.host", { title: instance.node }, hostLink(instance)),
          h("td.container", { title: nameIn(instance) }, nameIn(instance)),
          h("td.image", { title: instance.record?.container?.image }, instance.record?.container?.image),
          h("td.check", check(instance)),
          h("td.age", instanceAge(instance)),
        ),
        reasonRow(instance, 2, 6),
      ]),
      (more > 0 || (isExpanded && instances.length > SHOWN_AT_FIRST)) &&
        h(
          "tr.more",
          { "data-key": "\0more" },
          h("td.name"),
          h(
            "td",
            { colspan: 7 },
            h("button.row.plain", { "data-do": "whole", "data-name": name }, more > 0 ? `${more} more` : "fewer"),
          ),
        ),
    );
  }
}
