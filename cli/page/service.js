// The page of one service: its routes and the details of its instances.

import { toPath } from "./bytes.js";
import { columns, h } from "./dom.js";
import { instanceAge, matches } from "./registry.js";
import { rank, state } from "./state.js";
import { age } from "./format.js";

/** Returns the URL of a service's page. */
export const toService = (prefix, name) =>
  `#/service/${prefix === "/services/" ? "" : `${toPath(prefix)}/`}${encodeURI(name)}`;

export const check = ({ record }) => record?.health && `${record.health.source} ${age(record.health.since)}`;

/** `routes` are those of all services. */
export const draw = (name, instances, routes, query) => {
  const up = instances.filter((instance) => instance.state === "up").length;
  const found = instances.filter((instance) => matches(instance, query));
  found.sort((a, b) => rank(a) - rank(b) || (a.id < b.id ? -1 : 1));
  return [
    h("nav.crumbs", { "aria-label": "Services" }, h("a", { href: "#/services" }, "all services")),
    h("h2.title", name),
    instances.length === 0
      ? h("p.empty", "No instance is registered under this name.")
      : h("p.summary", h(`span${up < instances.length ? ".warn" : ""}`, `${up} of ${instances.length} up`)),
    reached(name, routes),
    found.length > 0 &&
      h(
        "table.instances",
        columns("State", "Address", "Host", "Container", "Check", "Weight", "Age"),
        h("tbody", found.map(instanceRows)),
      ),
  ];
};

/** Lists the service's routes and marks those that another service owns. */
const reached = (name, routes) => {
  const own = routes.filter(({ services }) => services.includes(name));
  return (
    own.length > 0 &&
    h(
      "ul.routes",
      { "aria-label": "Routes" },
      own.map(({ text, services: [owner] }) =>
        h(
          "li",
          { "data-key": text },
          h("span.mono", text),
          owner !== name && h("span.bad", " belongs to ", h("b", owner), ", which claimed it first"),
        ),
      ),
    )
  );
};

const instanceRows = (instance) => {
  const { key, address, record, id } = instance;
  const more = facts(instance);
  return [
    h(
      "tr",
      { "data-key": btoa(key) },
      h("td.status", state(instance.state)),
      h("td.address", h("a.row", { href: `#/key/${toPath(key)}`, title: "open record" }, address)),
      h("td.host", record?.node),
      h("td.container", record?.container?.name || id),
      h("td.check", check(instance)),
      h("td.weight", record && String(record.weight)),
      h("td.age", instanceAge(instance)),
    ),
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
