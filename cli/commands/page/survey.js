// The verdicts that the whole page needs: which tabs have a problem, and which containers their grants refuse.
// A view that follows the registry lends its report. Beside any other, the keys are polled, because a browser has few streams.

import { account } from "./account.js";
import { bytesOf, endOf, textOf } from "./bytes.js";
import { judge, range } from "./gateway.js";
import { REGISTRY, json } from "./registry.js";
import { OTHERS } from "./report.js";

// With the 3 s of an agent's report, a mark appears within 10 s. A slow report waits ten times its duration.
const PAUSE_MS = 3_000;
const PAUSE_FACTOR = 10;
const KEYS_MAX = 5_000;
const ERRORS_KEY = `/muster/traffic/${JSON.stringify({ only_errors: true })}`;

/** `result` is the last report, or null. */
export const survey = { result: null, failing: [] };

/** The prefixes that the store has refused to the current user. */
const denied = new Set();

const mayRead = (key) => !denied.has(key) && (account.name === null || account.readable.some(([from, end]) => key >= from && key < end));

/** The pairs, or null if this user may not read them. */
const read = async (key, end) => {
  try {
    return mayRead(key) ? (await range(bytesOf(key), end, { limit: KEYS_MAX, serializable: true })).pairs : null;
  } catch (error) {
    if (error.status !== 403) throw error;
    denied.add(key);
    return null;
  }
};

const report = async () => {
  const prefixes = [REGISTRY, ...OTHERS];
  const lists = await Promise.all(prefixes.map((prefix) => read(prefix, endOf(prefix))));
  // With only a part of the records, a service would seem to be missing.
  if (!lists[0] || lists[0].length === KEYS_MAX) return null;
  const keys = lists.flatMap((list) => list ?? []).map((pair) => [textOf(pair.key), textOf(pair.value), pair.created]);
  const refused = prefixes.filter((_, at) => !lists[at]);
  return judge({ registry: REGISTRY, keys: keys.filter(([key, value]) => key && value), denied: refused });
};

/** The routes whose requests fail. */
const failing = async () => {
  const summary = json((await read(ERRORS_KEY, ""))?.[0]?.value ?? "");
  return summary?.routes?.filter(({ instances }) => instances.some(({ problem }) => problem)).map(({ route }) => route) ?? [];
};

const isBad = ({ tone }) => tone === "bad";

const drawMarks = () => {
  const { routes = [], unrouted = [], hosts = [], certificates = [], missing = [], problems = [], calls = [] } = survey.result ?? {};
  const hasErrors = survey.failing.some((name) => !routes.some(({ text, intended }) => intended && text === name));
  const marks = {
    routes: hasErrors || unrouted.length > 0 || routes.some((one) => isBad(one) || (one.tone === "warn" && one.cause)),
    services: missing.length + problems.length > 0,
    hosts: hosts.some(isBad),
    certificates: certificates.some(isBad),
    grants: calls.length > 0,
  };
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
  Object.assign(survey, { result: null, failing: [] });
  drawMarks();
};

/** Runs as long as the page. `lent()` gives the report of the current view, if it has one. */
export const follow = async ({ isLive, lent, changed }) => {
  const started = performance.now();
  const canAsk = isLive() && !document.hidden;
  let took = 0;
  if (canAsk) {
    try {
      survey.result = lent() ?? (await report());
      took = performance.now() - started;
      // A silent front end delays this answer, which costs nothing.
      survey.failing = await failing();
      drawMarks();
      changed();
    } catch {
      // The banner says that the store does not answer, and the marks stay.
    }
  }
  const pause = canAsk ? Math.max(PAUSE_MS, PAUSE_FACTOR * took) : PAUSE_MS / 6;
  setTimeout(() => follow({ isLive, lent, changed }), pause);
};
