// The list of services with their instances, in the order of the report.

import { shown } from "./bytes.js";
import { breakable, columns, h } from "./dom.js";
import { age, matches, number, plural } from "./format.js";
import { current } from "./place.js";
import { toEntry } from "./registry.js";
import { check, count, hostLink, reasonRow, rowKey } from "./service.js";
import { findings, problemRow, verdict } from "./state.js";

// 8 instances per service are easy to scan; those that are not up come first.
const SHOWN_AT_FIRST = 8;
// 400 rows render in a few milliseconds; the search finds the rest.
const ROWS_MAX = 400;
// `muster doctor --json` lists all.
const FINDINGS_MAX = 20;

export class Services {
  constructor(prefix) {
    this.prefix = prefix;
    this.expanded = new Set();
  }

  /** Expands or collapses a service. */
  toggle(name) {
    if (!this.expanded.delete(name)) this.expanded.add(name);
  }

  /** `names` is the result of `namesOf`. */
  draw(services, names, query) {
    const only = current().parameters.get("only");
    const problems = services.problems.filter((problem) => matches(problem, query)).slice(0, FINDINGS_MAX);
    const list = services.rows.length > 0 ? this.rows(services.rows, names, query, only) : this.emptyState();
    return [this.summary(services, only), findings(problems), list];
  }

  summary({ rows, counts, missing }, only) {
    // The button that ends a filter outlasts the filter's last instance.
    const gone = only && !counts.some(({ state }) => state === only) ? [{ state: only, tone: "plain", count: 0 }] : [];
    return h(
      "p.summary",
      h("strong", plural(rows.length, "service")),
      h("span", plural(counts.reduce((sum, one) => sum + one.count, 0), "instance")),
      missing > 0 && h("span.state.bad", `${number(missing)} missing`),
      [...counts, ...gone].map((one) =>
        h(
          "button.plain",
          { "data-do": "only", "data-name": one.state, "aria-pressed": String(only === one.state) },
          verdict(one, `${number(one.count)} ${one.state}`),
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

  rows(all, names, query, only) {
    const found = all.flatMap((service) => {
      const own = [service.name, service.state, service.problems, names(service.name).map(({ text }) => text)];
      const instances = service.instances.filter((one) => (!only || one.state === only) && matches([own, one], query));
      return instances.length > 0 || (!only && matches(own, query)) ? [{ service, instances }] : [];
    });
    if (found.length === 0) return h("p.empty", query ? `No results for “${query}”.` : `No instances in state “${only}”.`);
    const hasChecks = found.some(({ instances }) => instances.some(check));
    const heads = ["Service", "State", "Address", "Host", "Container", "Image", ...(hasChecks ? ["Check"] : []), "Age"];
    let left = ROWS_MAX;
    const bodies = [];
    for (const { service, instances } of found) {
      if (left <= 0) break;
      const shownNow = instances.slice(0, this.expanded.has(service.name) ? left : Math.min(left, SHOWN_AT_FIRST));
      left -= shownNow.length || 1;
      bodies.push(this.service(service, instances, shownNow, names(service.name), heads));
    }
    const hidden = found.length - bodies.length;
    return [h("table.services", columns(...heads), bodies), hidden > 0 && h("p.empty", `${plural(hidden, "more service")}: search for them.`)];
  }

  service(service, instances, shownNow, names, heads) {
    const { name } = service;
    const href = toEntry("service", this.prefix, name);
    const [more, colspan] = [instances.length - shownNow.length, heads.length - 1];
    const heading = h("th.name", { scope: "rowgroup", "data-key": "\0name" }, h("a", { href }, breakable(name)), " ", count(service));
    // Routes and DNS names belong to the service, so they stand beside its name and above its instances.
    const links = [names.slice(0, SHOWN_AT_FIRST).map(({ link }) => [link(), " "]), names.length > SHOWN_AT_FIRST && "…"];
    const hasOwnRow = names.length > 0 || shownNow.length === 0;
    return h(
      "tbody",
      { "data-key": name },
      hasOwnRow && h("tr.names", { "data-key": "\0names" }, heading, h("td", { colspan }, links)),
      shownNow.map((instance, at) => [
        h(
          "tr",
          { "data-key": rowKey(instance) },
          at === 0 && !hasOwnRow ? heading : h("td.name", { "data-key": "\0blank" }),
          h("td.status", verdict(instance)),
          h("td.address", h("a.row", { href }, instance.address ?? "no address")),
          h("td.host", hostLink(instance)),
          h("td.container", breakable(instance.container)),
          h("td.image", breakable(instance.image)),
          heads.includes("Check") && h("td.check", check(instance)),
          h("td.age", age(instance.since)),
        ),
        !instance.has_finding && reasonRow(instance, colspan),
      ]),
      (more > 0 || (this.expanded.has(name) && instances.length > SHOWN_AT_FIRST)) &&
        h(
          "tr.more",
          { "data-key": "\0more" },
          h("td.name"),
          h("td", { colspan }, h("button.row.plain", { "data-do": "whole", "data-name": name }, more > 0 ? `${more} more` : "fewer")),
        ),
      problemRow(service, colspan, h("td.status", service.state !== shownNow[0]?.state && verdict(service))),
    );
  }
}
