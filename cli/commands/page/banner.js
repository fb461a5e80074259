// The connection indicator, and the banner for connection and permission errors.

import { account } from "./account.js";
import { shown, toPath } from "./bytes.js";
import { h, show } from "./dom.js";
import { number } from "./format.js";
import { staleReason } from "./freshness.js";

const [sign, banner] = ["link", "banner"].map((id) => document.getElementById(id));
// Screen readers announce every change to the alert, so the countdown is a separate element.
const [alert, more] = banner.children;

/** Displays a Link state. Called every second during a retry countdown. */
export const showConnection = ({ revision, cause, until, ...link }) => {
  const state = link.state === "live" && staleReason() ? "stale" : link.state;
  const at = h("span", ` · revision ${number(revision ?? 0)}`);
  const labels = {
    connecting: "connecting…",
    live: ["live", at],
    leaderless: ["no leader", at],
    stale: "out of date",
    lost: "not connected",
    refused: "refused",
  };
  sign.className = state;
  document.body.classList.toggle("is-stale", ["leaderless", "stale", "lost"].includes(state));
  show(sign, labels[state]);
  const seconds = Math.max(0, Math.ceil((until - Date.now()) / 1000));
  const message = {
    leaderless: () => ["This member has no leader. The data shown may be out of date."],
    stale: () => ["A request has failed. The data shown may be out of date."],
    lost: () => ["The store is not responding. The data shown may be out of date."],
    refused: () => (cause.needsLogin ? ["This store requires a login."] : refusal(cause)),
  }[state];
  banner.hidden = !message;
  if (message) show(alert, message());
  const retry = state === "lost" && seconds > 0 ? `retrying in ${seconds} s` : "retrying…";
  const reason = { lost: cause?.message, stale: staleReason() }[state];
  show(more, reason ? `${reason}; ${retry}` : "");
};

const refusal = (cause) => [
  `${account.name} cannot read this: ${cause.message}.`,
  account.readable.length > 0 && " Readable keys begin with",
  account.readable.map((range) => [" ", h("a.mono", { href: toRange(range) }, shown(range[0]) || "anything")]),
];

/** Returns the key browser URL for a range. */
export const toRange = ([key, end]) => `#/${end === `${key}\0` ? "key" : "keys"}/${toPath(key)}`;
