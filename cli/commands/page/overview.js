// The views of the registry: routes, services and certificates. They share their data and the journal of changes.

import { fromPath, shown } from "./bytes.js";
import * as certificates from "./certificates.js";
import { h, show } from "./dom.js";
import { Journal } from "./journal.js";
import { current, setParameter } from "./place.js";
import { REGISTRY, toList } from "./registry.js";
import { INSTANCES_MAX, Report } from "./report.js";
import * as route from "./route.js";
import * as routes from "./routes.js";
import * as service from "./service.js";
import { Services } from "./services.js";
import { Traffic, drawMissing } from "./traffic.js";

// 1,000 revisions: a megabyte at most, and on a quiet host a day.
const HISTORY = 1_000;

const LISTS = { route: "routes", service: "services" };

export class Overview {
  static hint = "Search routes, services, hosts…";

  constructor({ root, section, path, linked, changed }) {
    const prefix = folderOf(section, path) || REGISTRY;
    Object.assign(this, { root, prefix, opened: new Date(), journal: new Journal(prefix), services: new Services(prefix) });
    this.content = root.appendChild(h("section"));
    this.aside = root.appendChild(h("aside", { "aria-label": "Recent events" }));
    this.report = new Report({
      prefix,
      registry: prefix,
      keysMax: INSTANCES_MAX,
      history: HISTORY,
      linked,
      changed,
      onEvent: (event, before) => this.journal.note(event, before, this.timeOf(event.pair)),
      replaced: () => (this.journal = new Journal(prefix)),
    });
    this.traffic = new Traffic(changed);
    this.link = this.report.link;
    this.go(section, path);
  }

  /** Whether the URL is about this view's prefix. */
  accepts(section, path) {
    return (folderOf(section, path) || REGISTRY) === this.prefix;
  }

  /** Navigates to a list or one of its entries. The way back to the list restores the position and the focus. */
  go(section, path) {
    if (section in LISTS && LISTS[section] === this.section) this.back = { scroll: scrollY, href: location.hash };
    this.restored = (LISTS[this.section] === section && this.back) || { scroll: 0 };
    this.section = section;
    this.name = section in LISTS ? nameOf(section, path) : null;
    this.report.describe(section === "route" ? this.name : null);
    this.aside.hidden = section === "certificates";
    this.root.className = this.aside.hidden ? section : `${section} with-aside`;
    this.content.replaceChildren();
    return false;
  }

  leave() {
    if (this.name !== null) location.hash = toList(LISTS[this.section], this.prefix);
  }

  do(action, name) {
    if (action === "whole") this.services.toggle(name);
    else setParameter("only", current().parameters.get("only") === name ? "" : name);
  }

  /** Estimates an event's time: now for a live event, an upper bound (`isLatest`) for a replayed one. */
  timeOf({ revision }) {
    const { listed, missed } = this.report;
    return { at: revision <= listed ? this.opened : new Date(), isLatest: revision <= Math.max(listed, missed) };
  }

  draw(query) {
    const { report, section, name } = this;
    if (!report.result) return;
    show(this.content, report.drawLimits(), this.drawSection(query));
    const called = report.result.route?.chain?.nodes.map((node) => node.service) ?? [];
    const only = name === null ? null : section === "route" ? called : [name];
    show(this.aside, h("h2", "Recent events"), this.journal.draw(query, only, report.result.ended));
    if (!this.restored) return;
    scrollTo(0, this.restored.scroll);
    const row = [...this.content.querySelectorAll("a.row")].find((link) => link.hash === this.restored.href);
    row?.focus({ preventScroll: true });
    this.restored = null;
  }

  drawRoute(found, query) {
    const { traffic, prefix } = this;
    // The built-in proxy serves only this registry.
    if (found && prefix === REGISTRY) traffic.follow(found.text);
    return route.draw(this.name, found, prefix, query, traffic);
  }

  drawSection(query) {
    const { report, section, name, prefix } = this;
    const { result } = report;
    if (section === "routes") return [routes.draw(result, prefix, query), result.routes.length > 0 && drawMissing(report.errors)];
    if (section === "route") return result.asked === name && this.drawRoute(result.route, query);
    if (section === "certificates") return [certificates.draw(result.certificates, query), report.drawDenied(certificates.PREFIX)];
    const names = service.namesOf(result, prefix);
    if (section === "services") return this.services.draw(result.services, names, query);
    return service.draw(name, result.services.rows.find((row) => row.name === name), names, prefix, query);
  }
}

/** Extracts the prefix from the URL: empty for `#/service/web`, `/other/` for `#/service//other//web`. */
const folderOf = (section, path) => {
  const bytes = fromPath(path);
  return section in LISTS ? bytes.slice(0, bytes.lastIndexOf("//") + 1) : bytes;
};

const nameOf = (section, path) => {
  const folder = folderOf(section, path);
  return shown(fromPath(path).slice(folder ? folder.length + 1 : 0));
};
