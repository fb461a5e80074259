// The Routes view: the hosts and paths that containers claim, their services, and the held routes.

import { columns, h, show } from "./dom.js";
import { endOf, shown } from "./bytes.js";
import { range } from "./gateway.js";
import { sleep } from "./link.js";
import { Mirror } from "./mirror.js";
import { agentOf, instanceOf, json } from "./registry.js";
import { toService } from "./service.js";
import { holds, plural } from "./format.js";

const PREFIX = "/services/";
// Same limit as in the Services view.
const INSTANCES_MAX = 5_000;
const LOCKS = "/muster/routes/services/";
const FRONT_ENDS = "/muster/status/confd/";
// Locks and front ends are polled every 3 s, because each watch would take one of the browser's six connections.
const POLL_MS = 3_000;

const routeText = ({ host, path, exact }) =>
  `${host === "_" ? "*" : host}${path === "/" ? "" : path}${exact ? " (this path only)" : ""}`;

/** The route that a lock's name stands for. */
const lockText = (name) => {
  const [, exact, host, path] = /^(=?)([^/]*)(.*)$/s.exec(name);
  return routeText({ host, path, exact });
};

/** The records, with the locks and the front ends. A user who may not read the latter sees only the records. */
class RouteMirror extends Mirror {
  follow(signal, link) {
    this.poll(signal);
    return super.follow(signal, link);
  }

  async poll(signal) {
    const read = (prefix) => range(prefix, endOf(prefix), { limit: 2 * INSTANCES_MAX }).catch(() => null);
    while (!signal.aborted) {
      const [locks, agents] = await Promise.all([read(LOCKS), read(FRONT_ENDS)]);
      if (signal.aborted) return;
      if (locks) this.owners = ownersOf(locks.pairs);
      if (agents) this.rejections = rejectionsOf(agents.pairs);
      this.changed();
      await sleep(POLL_MS);
    }
  }
}

/** Route → the service that holds its lock. */
const ownersOf = (pairs) => {
  const all = pairs.map(({ key, value }) => [lockText(shown(key.slice(LOCKS.length))), json(value)?.service]);
  return new Map(all.filter(([, service]) => typeof service === "string"));
};

/** Route → the front ends that reject it. */
const rejectionsOf = (pairs) => {
  const agents = pairs.map(agentOf).filter(Boolean);
  const all = agents.flatMap(({ node, resources }) =>
    resources
      .filter(({ proxy }) => proxy?.registry === PREFIX)
      .flatMap(({ name, proxy }) =>
        Object.entries(proxy.left_out ?? {}).map(([lock, reason]) => ({
          text: lockText(lock),
          problem: `left out by ${node}/${name}: ${reason}`,
        })),
      ),
  );
  return Map.groupBy(all, ({ text }) => text);
};

/** Whether the service is named after the image. The registrator may add a prefix and the port. */
const isNamedAfterImage = ({ service, container }) => {
  const image = container?.image.split("@")[0].split("/").at(-1).split(":")[0];
  return Boolean(image) && [image, `${image}-${container.port}`].some((name) => `-${service}`.endsWith(`-${name}`));
};

/** Groups claims by route. The first of `services` is the owner; proxies send no traffic to the others. */
export const routesOf = (instances, owners = new Map()) => {
  const claims = instances.flatMap(({ record, created, service, id, state }) =>
    (record?.routes ?? []).map(({ host, path, exact, owned_by: owner, options }) => ({
      text: routeText({ host, path, exact }),
      ...{ created, service, id, state, owner, options, container: record.container },
    })),
  );
  // Ties within a transaction are broken by service name, as in the proxy configuration.
  claims.sort((a, b) => a.created - b.created || (a.service < b.service ? -1 : a.service > b.service ? 1 : 0));
  const held = [...owners.keys()].map((text) => [text, []]);
  return [...new Map([...held, ...Map.groupBy(claims, ({ text }) => text)])]
    .map(([text, claims]) => {
      // A recorded owner keeps the route even while it has no instance.
      const first = claims.find(({ owner }) => !owner)?.service ?? claims[0]?.owner ?? owners.get(text);
      return { text, claims, services: [...new Set([first, ...claims.map(({ service }) => service)])] };
    })
    .sort((a, b) => (a.text < b.text ? -1 : 1));
};

export class Routes {
  static hint = "Search hosts, paths, services…";

  constructor({ root, linked, changed }) {
    this.root = root;
    this.mirror = new RouteMirror({ prefix: PREFIX, keysMax: INSTANCES_MAX, linked, changed });
    this.link = this.mirror.link;
  }

  draw(query) {
    if (!this.mirror.listed) return;
    const { pairs, owners, rejections } = this.mirror;
    const instances = [...pairs.values()].map((pair) => instanceOf(PREFIX, pair)).filter(Boolean);
    const all = routesOf(instances, owners).map((route) => ({ ...route, rejections: rejections?.get(route.text) }));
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

const row = ({ text, claims, services: [owner, ...others], rejections = [] }) => {
  const own = claims.filter(({ service }) => service === owner);
  const up = own.filter(({ state }) => state === "up").length;
  // The newest instance with the most kinds decides, as in the proxy configuration.
  const kinds = own.map(protections).reduce((most, next) => (next.length < most.length ? most : next), []);
  const auth = own.findLast(({ options }) => options?.auth)?.options.auth;
  const projects = [...new Set(own.map(({ container }) => container?.project).filter(Boolean))].sort();
  const isShared = projects.length > 1 && own.some(isNamedAfterImage);
  const problems = [
    others.length > 0 && `${others.join(", ")} claimed it later`,
    up === 0 && (own.length === 0 ? "held for a service without instances" : "none of its instances is up"),
    isShared && `requests alternate between the Compose projects ${projects.join(", ")}`,
    ...rejections.map(({ problem }) => problem),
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
