// The page of one service: its routes, its DNS names and the details of its instances.

import { bytesOf, toPath } from "./bytes.js";
import { breakable, columns, h } from "./dom.js";
import { age, matches } from "./format.js";
import { toEntry, toHost, toList } from "./registry.js";
import { findings, verdict } from "./state.js";

export const check = ({ check }) => check && `${check[0]} ${age(check[1])}`;

export const hostLink = ({ node }, isRow) => node && h(isRow ? "a.row.quiet" : "a.quiet", { href: toHost(node) }, breakable(node));

export const rowKey = ({ key, node, container, address }) => key ?? `${node} ${container} ${address}`;

/** How many instances of a service are up. `unit` follows the number if all are. */
export const count = ({ up, instances: { length }, tone }, unit = "") =>
  h(`span.count.${tone}`, up < length ? `${up} of ${length} up` : `${up}${unit}`);

/** Says why an instance gets no requests. */
export const reasonRow = (instance, colspan) =>
  instance.reason &&
  h(
    "tr.problem",
    { "data-key": `${rowKey(instance)} reason` },
    h("td"),
    h(`td.${instance.tone === "bad" ? "bad" : "warn"}`, { colspan }, breakable(`${instance.container} ${instance.reason}`)),
  );

/** Returns a function from a service to its routes and DNS names, each with `text`, `link()` and perhaps `route`. */
export const namesOf = (report, prefix) => {
  const claims = (report?.routes ?? []).flatMap((route) =>
    [...new Set([route.service, ...Object.keys(route.rivals)])].map((service) => ({ service, route })),
  );
  const [routes, dns] = [Map.groupBy(claims, ({ service }) => service), new Map(Object.entries(report?.dns ?? {}))];
  const ofRoute = ({ service, route }) => {
    const refusal = Object.hasOwn(route.rivals, service) && route.rivals[service];
    const href = toEntry("route", prefix, route.name);
    return { text: route.text, route, refusal, link: () => h(`a.mono${refusal ? ".refused" : ""}`, { href, title: refusal }, breakable(route.text)) };
  };
  const ofName = (text) => ({ text, link: () => h("span.mono.muted", { title: "DNS name" }, breakable(text)) });
  return (service) => [...(routes.get(service) ?? []).map(ofRoute), ...(dns.get(service) ?? []).map(ofName)];
};

/** `service` is undefined if the report has none of that name. */
export const draw = (name, service, names, prefix, query) => {
  const found = service?.instances.filter((instance) => matches(instance, query)) ?? [];
  return [
    h("nav.crumbs", { "aria-label": "Services" }, h("a", { href: toList("services", prefix) }, "all services")),
    h("h2.title", breakable(name)),
    service ? h("p.summary", verdict(service), count(service, " up")) : h("p.empty", "No instance is registered under this name."),
    findings(service?.problems),
    reached(names(name)),
    service && query && found.length === 0 && h("p.empty", `No results for “${query}”.`),
    found.length > 0 &&
      h(
        "table.instances",
        columns("State", "Address", "Host", "Container", "Check", "Weight", "Age"),
        h("tbody", found.map(instanceRows)),
      ),
  ];
};

const reached = (names) =>
  names.length > 0 &&
  h(
    "ul.routes",
    { "aria-label": "Routes and DNS names" },
    names.map(({ route, refusal, link }) =>
      h(
        "li",
        link(),
        " ",
        refusal ? h("span.bad", `does not count: ${refusal}`) : route ? verdict(route) : h("small", "DNS name"),
      ),
    ),
  );

const instanceRows = (instance) => {
  const { key, address, weight, facts: more = [] } = instance;
  return [
    h(
      "tr",
      { "data-key": rowKey(instance) },
      h("td.status", verdict(instance)),
      h("td.address", key ? h("a.row", { href: `#/key/${toPath(bytesOf(key))}`, title: "open record" }, address) : address),
      h("td.host", hostLink(instance)),
      h("td.container", breakable(instance.container)),
      h("td.check", check(instance)),
      h("td.weight", weight?.toString()),
      h("td.age", age(instance.since)),
    ),
    reasonRow(instance, 6),
    more.length > 0 &&
      h(
        "tr.more-of",
        { "data-key": `${key} more` },
        h("td"),
        h(
          "td",
          { colspan: 6 },
          more.map(([name, value]) => h("span.fact", h("small", name), " ", breakable(value))),
        ),
      ),
  ];
};
