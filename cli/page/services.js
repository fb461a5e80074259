// The Services view: all services or a single one (service.js), next to the journal of changes.

import { fromPath, shown, toPath } from "./bytes.js";
import { columns, h, show } from "./dom.js";
import { Journal } from "./journal.js";
import { Mirror } from "./mirror.js";
import { instanceAge, instanceOf, matches } from "./registry.js";
import { routesOf } from "./routes.js";
import { check, draw, toService } from "./service.js";
import { STATES, rank, state } from "./state.js";
import { number, plural } from "./format.js";

// 5,000 instances are about 5 MB, more than a user would browse. The key browser shows the rest.
const INSTANCES_MAX = 5_000;
// 1,000 revisions: a megabyte at most, and on a quiet host a day.
const HISTORY = 1_000;
// 8 instances per service are easy to scan; those that are not up come first.
const SHOWN_AT_FIRST = 8;
// 400 rows render in a few milliseconds. Beyond that, unhealthy services come first and the search finds the rest.
const ROWS_MAX = 400;

export class Services {
  static hint = "Search services, hosts, containers…";

  constructor({ root, section, path, linked, changed }) {
    this.prefix = folderOf(section, path) || "/services/";
    this.expanded = new Set();
    /** The only state that is shown; null for all. */
    this.only = null;
    this.opened = new Date();
    this.journal = new Journal(this.prefix);
    root.classList.add("with-aside");
    this.table = root.appendChild(h("section", { "aria-label": "Services" }));
    this.detail = root.appendChild(h("section", { "aria-label": "Service" }));
    this.aside = root.appendChild(h("aside", { "aria-label": "Changes" }));
    this.mirror = new Mirror({
      prefix: this.prefix,
      keysMax: INSTANCES_MAX,
      history: HISTORY,
      linked,
      changed,
      onEvent: (event, before) => this.journal.note(event, before, this.timeOf(event.pair)),
      replaced: () => (this.journal = new Journal(this.prefix)),
    });
    this.link = this.mirror.link;
    this.go(section, path);
  }

  /** Navigates to one service (`service`), or back to the previous position in the list (`services`). */
  go(section, path) {
    if (section === "service" && !this.name) this.scroll = scrollY;
    this.name = section === "service" ? nameOf(path) : null;
    this.table.hidden = Boolean(this.name);
    this.detail.hidden = !this.name;
    scrollTo(0, this.name ? 0 : (this.scroll ?? 0));
    return false;
  }

  leave() {
    if (this.name) location.hash = `#/services/${this.prefix === "/services/" ? "" : toPath(this.prefix)}`;
  }

  /** Toggles the state filter, or expands or collapses a service. */
  do(action, name) {
    if (action === "only") this.only = this.only === name ? null : name;
    else if (action === "whole" && !this.expanded.delete(name)) this.expanded.add(name);
  }

  /** Estimates an event's time: now for a live event, an upper bound (`isLatest`) for a replayed one. */
  timeOf({ revision }) {
    const { listed, missed } = this.mirror;
    return { at: revision <= listed ? this.opened : new Date(), isLatest: revision <= Math.max(listed, missed) };
  }

  draw(query) {
    if (!this.mirror.listed) return;
    const all = [...this.mirror.pairs.values()].map((pair) => instanceOf(this.prefix, pair)).filter(Boolean);
    if (this.name) {
      const own = all.filter(({ service }) => service === this.name);
      show(this.detail, draw(this.name, own, routesOf(all), query));
    } else {
      show(this.table, this.summary(all), all.length ? this.rows(all, query) : this.emptyState());
    }
    show(this.aside, h("h2", "Changes"), this.journal.draw(query, this.name));
  }

  summary(all) {
    const services = new Set(all.map(({ service }) => service)).size;
    const counts = STATES.toReversed()
      .map((word) => [word, all.filter(({ state }) => state === word).length])
      .filter(([, count]) => count > 0);
    return h(
      "p.summary",
      h("strong", plural(services, "service")),
      h("span", plural(all.length, "instance")),
      counts.map(([word, count]) =>
        h(
          "button.plain",
          { "data-do": "only", "data-name": word, "aria-pressed": String(this.only === word) },
          state(word, `${number(count)} ${word}`),
        ),
      ),
      this.mirror.isTruncated &&
        h("span.warn", `showing the first ${number(this.mirror.pairs.size)} keys below ${shown(this.prefix)}`),
    );
  }

  emptyState() {
    return h(
      "div.empty",
      h("p", `No services below ${shown(this.prefix)}`),
      h("p", "To register services, run ", h("code", "muster registrator"), " on each host that runs containers."),
    );
  }

  rows(all, query) {
    const services = new Map();
    for (const instance of all) {
      if (!matches(instance, query) || (this.only && instance.state !== this.only)) continue;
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
    if (rows > ROWS_MAX) sorted.sort(([, [a]], [, [b]]) => rank(a) - rank(b));
    let left = ROWS_MAX;
    const bodies = [];
    for (const [name, instances] of sorted) {
      if (left <= 0) break;
      const shownNow = instances.slice(0, this.expanded.has(name) ? left : Math.min(left, SHOWN_AT_FIRST));
      left -= shownNow.length;
      bodies.push(this.service(name, instances, shownNow));
    }
    const hidden = services.size - bodies.length;
    return [
      h("table.services", columns("Service", "State", "Address", "Host", "Container", "Check", "Age"), bodies),
      hidden > 0 && h("p.empty", `${plural(hidden, "more service")}: search for them.`),
    ];
  }

  service(name, instances, shownNow) {
    const up = instances.filter((instance) => instance.state === "up").length;
    const isExpanded = this.expanded.has(name);
    const more = instances.length - shownNow.length;
    return h(
      "tbody",
      { "data-key": name },
      shownNow.map((instance, at) =>
        h(
          "tr",
          { "data-key": btoa(instance.key) },
          at === 0
            ? h(
                "th.name",
                { scope: "rowgroup" },
                h("a", { href: toService(this.prefix, name), title: name }, name),
                " ",
                h(
                  `span.count${up < instances.length ? ".warn" : ""}`,
                  up < instances.length ? `${up} of ${instances.length} up` : `${instances.length}`,
                ),
              )
            : h("td.name"),
          h("td.status", state(instance.state)),
          h("td.address", h("a.row", { href: toService(this.prefix, name), title: instance.address }, instance.address)),
          h("td.host", { title: instance.record?.node }, instance.record?.node),
          h("td.container", { title: nameIn(instance) }, nameIn(instance)),
          h("td.check", check(instance)),
          h("td.age", instanceAge(instance)),
        ),
      ),
      (more > 0 || (isExpanded && instances.length > SHOWN_AT_FIRST)) &&
        h(
          "tr.more",
          { "data-key": "\0more" },
          h("td.name"),
          h(
            "td",
            { colspan: 6 },
            h("button.row.plain", { "data-do": "whole", "data-name": name }, more > 0 ? `${more} more` : "fewer"),
          ),
        ),
    );
  }
}

const nameIn = ({ record, id }) => record?.container?.name || id;

/** Extracts the prefix from the URL: empty for `#/service/web`, `/other/` for `#/service//other//web`. */
const folderOf = (section, path) => {
  const bytes = fromPath(path);
  return section === "service" ? bytes.slice(0, bytes.lastIndexOf("//") + 1) : bytes;
};
const nameOf = (path) => shown(fromPath(path).slice(folderOf("service", path) ? folderOf("service", path).length + 1 : 0));
