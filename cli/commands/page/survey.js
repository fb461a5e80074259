// Marks the tabs that have a problem. A view with a report lends it. Beside any other, the keys are polled, because a browser
// has few streams.

import { account } from "./account.js";
import { bytesOf, endOf } from "./bytes.js";
import { attempt } from "./freshness.js";
import { judge, range } from "./gateway.js";
import { REGISTRY } from "./registry.js";
import { INSTANCES_MAX, OTHERS, encode } from "./report.js";
import { readErrors } from "./traffic.js";

// With the 3 s of an agent's report, a mark appears within 10 s. A slow report waits ten times its duration.
const PAUSE_MS = 3_000;
const PAUSE_FACTOR = 10;

/** The prefixes that the store has refused to the current user. */
const denied = new Set();

const mayRead = (key) => !denied.has(key) && (account.name === null || account.readable.some(([from, end]) => key >= from && key < end));

/** The pairs, or null if this user may not read them all. */
const read = async (prefix) => {
  try {
    const page = mayRead(prefix) && (await range(bytesOf(prefix), endOf(prefix), { limit: INSTANCES_MAX, serializable: true }));
    return page && !page.more ? page.pairs : null;
  } catch (error) {
    if (error.status !== 403) throw error;
    denied.add(prefix);
    return null;
  }
};

const report = async () => {
  const prefixes = [REGISTRY, ...OTHERS];
  const [{ summary }, ...lists] = await Promise.all([readErrors(), ...prefixes.map(read)]);
  const keys = encode(lists.flatMap((list) => list ?? []));
  return judge({ registry: REGISTRY, keys, denied: prefixes.filter((_, at) => !lists[at]), traffic: summary ?? {} });
};

export const drawMarks = (marks) => {
  for (const link of document.querySelectorAll("header nav a")) {
    const isMarked = Boolean(marks[/\w+/.exec(link.hash)[0]]);
    link.classList.toggle("marked", isMarked);
    if (isMarked) link.title = "has a problem";
    else link.removeAttribute("title");
  }
};

/** Forgets what another user may see. */
export const resetSurvey = () => {
  denied.clear();
  drawMarks({});
};

/** Runs as long as the page. */
export const follow = async (isNeeded) => {
  const started = performance.now();
  const asks = isNeeded() && !document.hidden;
  const result = asks && (await attempt("marks", report));
  if (result && isNeeded()) drawMarks(result.marks);
  const took = result ? performance.now() - started : 0;
  setTimeout(() => follow(isNeeded), asks ? Math.max(PAUSE_MS, PAUSE_FACTOR * took) : PAUSE_MS / 6);
};
