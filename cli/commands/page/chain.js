// The services behind a route: a box for each, and an arrow for each call. The report has found them.

import { h } from "./dom.js";
import { age } from "./format.js";
import { toEntry } from "./registry.js";
import { withCode } from "./state.js";

export const draw = ({ nodes, calls, unseen }, prefix) => {
  const byName = new Map(nodes.map((node) => [node.service, node]));
  const from = Map.groupBy(calls, (call) => call.from);
  // A service is drawn once, below the one through which it was found. Any other call of it gets a small box.
  const tree = (node, fails) => [
    box(node, fails, prefix),
    from.has(node.service) &&
      h(
        "ul",
        from.get(node.service).map((call) => {
          const to = byName.get(call.to);
          const label = `${call.from} ${call.fails ? "fails to call" : "calls"} ${call.to}`;
          const arrow = h("span.arrow", { role: "img", "aria-label": label });
          return h(call.fails ? "li.fails" : "li", arrow, to.parent === call.from ? tree(to, call.fails) : again(to, call.fails));
        }),
      ),
  ];
  return [
    nodes.length > 1 && [h("h3", "Calls"), h("div.chain", tree(nodes[0], false))],
    unseen.map((text) => h("p.muted", withCode(`${text}.`))),
  ];
};

const box = ({ service, hosts, images, up, started_at: started }, fails, prefix) =>
  h(
    `div.box${fails || !hosts ? ".fails" : ""}`,
    { "data-service": service },
    h("a", { href: toEntry("service", prefix, service) }, service),
    hosts ? h("span", `${up} up on ${hosts}`) : h("span", "no instance"),
    images && h("small.mono", images),
    started && h("small", `started ${age(started)} ago`),
  );

const again = ({ service }, fails) => h(`div.box.again${fails ? ".fails" : ""}`, service);
