// The services behind a route: a box for each, and an arrow for each call. The report has found them, and the causes.

import { h } from "./dom.js";
import { age } from "./format.js";
import { toEntry } from "./registry.js";

/** A text in which odd parts were in back quotes. */
export const withCode = (text) => text.split("`").map((part, at) => (at % 2 ? h("code", part) : part));

/** A problem or a note, with its hint. */
export const finding = (tone, { text, hint }) => h(`p.finding.${tone}`, h("strong", text), h("span", withCode(hint)));

/** `fails` says that the route's requests do, for which a possible cause is worth naming too. */
export const drawCauses = ({ causes }, fails, [first]) => [
  causes
    .filter(({ evidence }) => fails || evidence !== "possible")
    .map(({ text, hint, evidence }) =>
      evidence === "possible" ? finding("warn", { text: `Perhaps: ${text}`, hint }) : finding("bad", { text, hint }),
    ),
  // Without a cause, the first step says where to look.
  fails && first?.name === "calls" && finding("warn", { text: first.text, hint: "" }),
];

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
