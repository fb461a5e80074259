// The page of one service: its routes, its DNS names and the details of its instances.

import { toPath } from "./bytes.js";
import { finding } from "./chain.js";
import { columns, h } from "./dom.js";
import { instanceAge, matches, toEntry, toHost, toList } from "./registry.js";
import { rank, state, verdict } from "./state.js";
import { age } from "./format.js";

// Of each kind; `muster services` lists all.
const FINDINGS_MAX = 20;

export const check = ({ record }) => record?.health && `${record.health.source} ${age(record.health.since)}`;

export const nameIn = ({ record, id }) => record?.container?.name || id;

export const hostLink = ({ node }) => node && h("a.quiet", { href: toHost(node) }, node);

export const rowKey = ({ key, node, id, address }) => (key ? btoa(key) : `${node} ${id} ${address}`);

/** Says why an instance is not registered, after `indent` empty cells. */
export const reasonRow = (instance, indent, colspan) =>
  instance.reason &&
  h(
    "tr.problem",
    { "data-key": `${rowKey(instance)} reason` },
    Array.from({ length: indent }, () => h("td")),
    h(`td.${instance.state === "down" ? "bad" : "warn"}`, { colspan }, `not registered: ${instance.reason}`),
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
    return { text: route.text, route, refusal, link: () => h(`a.mono${refusal ? ".refused" : ""}`, { href, title: refusal }, route.text) };
  };
  const ofName = (text) => ({ text, link: () => h("span.mono.muted", { title: "DNS name" }, text) });
  return (service) => [...(routes.get(service) ?? []).map(ofRoute), ...(dns.get(service) ?? []).map(ofName)];
};

/** The missing services, the problems and the notes of one service, or of all if `name` is null. */
export const findings = (report, name) => {
  const of = (all = []) => all.filter(({ service }) => name === null || service === name).slice(0, FINDINGS_MAX);
  const [missing, problems, doubts] = [report?.missing, report?.problems, report?.doubts].map((all) => of(all));
  return { missing, lines: [[...missing, ...problems].map((one) => finding("bad", one)), doubts.map((one) => finding("warn", one))] };
};

export const draw = (name, instances, names, prefix, query, { lines }) => {
  const up = instances.filter((instance) => instance.state === "up").length;
  const found = instances.filter((instance) => matches(instance, query));
  found.sort((a, b) => rank(a) - rank(b) || (a.id < b.id ? -1 : 1));
  return [
    h("nav.crumbs", { "aria-label": "Services" }, h("a", { href: toList("services", prefix) }, "all services")),
    h("h2.title", name),
    instances.length === 0
      ? h("p.empty", "No instance is registered under this name.")
      : h("p.summary", h(`span${up < instances.length ? ".warn" : ""}`, `${up} of ${instances.length} up`)),
    lines,
    reached(names(name)),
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
  const { key, address, record } = instance;
  const more = facts(instance);
  return [
    h(
      "tr",
      { "data-key": rowKey(instance) },
      h("td.status", state(instance.state)),
      h("td.address", key ? h("a.row", { href: `#/key/${toPath(key)}`, title: "open record" }, address) : address),
      h("td.host", hostLink(instance)),
      h("td.container", nameIn(instance)),
      h("td.check", check(instance)),
      h("td.weight", record && String(record.weight)),
      h("td.age", instanceAge(instance)),
    ),
    reasonRow(instance, 1, 6),
    more.length > 0 &&
      h(
        "tr.more-of",
        { "data-key": `${btoa(key)} more` },
        h("td"),
        h(
          "td",
          { colspan: 6 },
          more.map(([name, value]) => h("span.fact", h("small", name), " ", value)),
        ),
      ),
  ];
};

/** Returns the optional fields that are set, as [name, value]. */
const facts = ({ record }) => {
  if (!record) return [];
  const { container, tags, meta, addresses, address, port_name: portName, port } = record;
  const others = addresses.map((one) => one.address).filter((one) => one !== address);
  const isNamed = portName && !/^\d+(-\w+)?$/.test(portName);
  return [
    ["image", container?.image],
    ["port", isNamed && `${portName} (${port})`],
    ["tags", tags.join(", ")],
    ["also at", others.join(", ")],
    ...Object.entries(meta && typeof meta === "object" ? meta : {}).map(([name, value]) => [name, String(value)]),
  ].filter(([, value]) => value);
};
