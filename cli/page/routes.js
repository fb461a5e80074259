// The Routes view: the hosts and paths that containers claim, and their services.

import { columns, h, show } from "./dom.js";
import { Mirror } from "./mirror.js";
import { instanceOf } from "./registry.js";
import { toService } from "./service.js";
import { holds, plural } from "./format.js";

const PREFIX = "/services/";
// Same limit as in the Services view.
const INSTANCES_MAX = 5_000;

/** Groups claims by route. The first of `services` is the owner; proxies send no traffic to the others. */
export const routesOf = (instances) => {
  const claims = instances.flatMap(({ record, created, service, id, state }) =>
    (record?.routes ?? []).map(({ host, path, exact, owned_by: owner, options }) => ({
      text: `${host === "_" ? "*" : host}${path === "/" ? "" : path}${exact ? " (this path only)" : ""}`,
      ...{ created, service, id, state, owner, options },
    })),
  );
  // Ties within a transaction are broken by service name, as in the proxy configuration.
  claims.sort((a, b) => a.created - b.created || (a.service < b.service ? -1 : a.service > b.service ? 1 : 0));
  return [...Map.groupBy(claims, ({ text }) => text)]
    .map(([text, claims]) => {
      // A recorded owner keeps the route even while it has no instance.
      const first = claims.find(({ owner }) => !owner)?.service ?? claims[0].owner;
      return { text, claims, services: [...new Set([first, ...claims.map(({ service }) => service)])] };
    })
    .sort((a, b) => (a.text < b.text ? -1 : 1));
};

export class Routes {
  static hint = "Search hosts, paths, services…";

  constructor({ root, linked, changed }) {
    this.root = root;
    this.mirror = new Mirror({ prefix: PREFIX, keysMax: INSTANCES_MAX, linked, changed });
    this.link = this.mirror.link;
  }

  draw(query) {
    if (!this.mirror.listed) return;
    const all = routesOf([...this.mirror.pairs.values()].map((pair) => instanceOf(PREFIX, pair)).filter(Boolean));
    const found = all.filter(({ text, services }) => holds([text, ...services].join("\n"), query));
    const disputed = all.filter(({ services }) => services.length > 1).length;
    show(
      this.root,
      h(
        "p.summary",
        h("strong", plural(all.length, "route")),
        disputed > 0 && h("span.state.bad", `${disputed} claimed by several services`),
      ),
      all.length === 0 &&
        h(
          "div.empty",
          h("p", "No container claims a host name."),
          h("p", "Claim one with a label: ", h("code", "muster.route=shop.localhost")),
        ),
      all.length > 0 && found.length === 0 && h("p.empty", `No results for “${query}”.`),
      found.length > 0 &&
        h("table.routes", columns("Host and path", "Service", "Instances", "Problem"), h("tbody", found.map(row))),
    );
  }
}

/** The protections of a claim that is not closed. */
const protections = ({ options }) => {
  const hasUsers = Object.keys(options?.auth?.users ?? {}).length > 0;
  if (options?.auth && !hasUsers) return [];
  const kinds = [options?.allow?.length > 0 && "address list", hasUsers && "password", options?.forward_auth && "login"];
  return kinds.filter(Boolean);
};

const row = ({ text, claims, services: [owner, ...others] }) => {
  const own = claims.filter(({ service }) => service === owner);
  const up = own.filter(({ state }) => state === "up").length;
  // The newest instance with the most kinds decides, as in the proxy configuration.
  const kinds = own.map(protections).reduce((most, next) => (next.length < most.length ? most : next), []);
  const auth = own.findLast(({ options }) => options?.auth)?.options.auth;
  const problems = [
    others.length > 0 && `${others.join(", ")} claimed it later`,
    up === 0 && "none of its instances is up",
    kinds.length === 0 && auth && `closed: ${auth.reason ?? "invalid access settings"}`,
  ];
  return h(
    "tr",
    { "data-key": text },
    h("th.mono", { scope: "row" }, kinds.length > 0 ? `${text} (${kinds.join(", ")})` : text),
    h("td", h("a.row", { href: toService(PREFIX, owner) }, owner)),
    h(`td${up < own.length ? ".warn" : ""}`, up < own.length ? `${up} of ${own.length} up` : String(up)),
    h("td.bad", problems.filter(Boolean).join("; ")),
  );
};
