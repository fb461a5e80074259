// A Mirror that also follows further prefixes, and has the server judge all its keys (POST report). Ownership, steps and
// verdicts thus come from the code behind `muster doctor`, `routes`, `services`, `explain`, `hosts` and `certs`.

import { endOf, textOf } from "./bytes.js";
import { h } from "./dom.js";
import { attempt } from "./freshness.js";
import { RequestError, judge, pairOf, range, stream } from "./gateway.js";
import { sleep } from "./link.js";
import { Mirror } from "./mirror.js";
import { REGISTRY } from "./registry.js";
import { readErrors } from "./traffic.js";

// Two ranges, because a worker may not read the invitations between them.
export const FLEET = ["/muster/fleet/hosts/", "/muster/fleet/status/"];
const OVERRIDES = ["single", "node", "service"].map((kind) => `/muster/overrides/${kind}/`);
/** What the verdicts on routes and calls need besides the records. */
export const OTHERS = ["/muster/status/", "/muster/certificates/", "/muster/routes/", "/muster/grants/", ...OVERRIDES, ...FLEET];

// 5,000 instances are about 5 MB, more than a user would browse. The key browser shows the rest.
export const INSTANCES_MAX = 5_000;
// Twice the instances that are loaded: a route has a lock and a mark for each host.
const OTHERS_MAX = 10_000;
// A report waits 250 ms after the one before, or four times its duration, so a large registry keeps no core busy.
const PAUSE_MS = 250;
const PAUSE_FACTOR = 4;
const RETRY_MS = 3_000;
// 30 s: certificates expire and permissions are granted without a change to a key.
const REFRESH_MS = 30_000;

/** The pairs as the report takes them. Binary keys and values are no records. */
export const encode = (pairs) =>
  pairs.map((pair) => (pair.text ??= [textOf(pair.key), textOf(pair.value), pair.created])).filter(([key, value]) => key && value);

export class Report extends Mirror {
  /** `registry` is the prefix of the records. The viewer must be allowed to read `prefix`, but none of the others. */
  constructor({ registry, withAgents = false, changed, ...rest }) {
    super({ ...rest, changed: () => this.ask() });
    const others = [registry, ...OTHERS].filter((prefix) => prefix !== rest.prefix);
    Object.assign(this, { registry, others, withAgents, redraw: changed, nextAt: 0 });
    /** The route to describe in full, or null. */
    this.route = null;
    /** The failing requests, which the states of the routes depend on. */
    this.errors = {};
    /** The last report; its field `asked` is the `route` that it was made for. */
    this.result = null;
  }

  async follow(signal, link) {
    // The first call comes from the constructor of Mirror, before this one has run.
    await sleep(0);
    return Promise.race([super.follow(signal, link), this.followOthers(signal), ...(this.registry === REGISTRY ? [this.followErrors(signal)] : [])]);
  }

  async followErrors(signal) {
    while (!signal.aborted) {
      const [before, errors] = [this.errors, await readErrors()];
      this.errors = errors;
      if (JSON.stringify(errors.summary?.routes) === JSON.stringify(before.summary?.routes)) this.redraw();
      else this.ask();
      await sleep(errors.pause);
    }
  }

  /** Uses one stream for all prefixes, because a browser has six connections for each host. */
  async followOthers(signal) {
    while (!signal.aborted) {
      const refused = (error) => (error.status === 403 ? null : Promise.reject(error));
      const list = async (prefix) => {
        const isRegistry = prefix === this.registry;
        const page = await range(prefix, endOf(prefix), { limit: isRegistry ? INSTANCES_MAX : OTHERS_MAX }).catch(refused);
        // With only a part of the records, a service would seem to be missing.
        return isRegistry && page?.more ? null : page;
      };
      const lists = await Promise.all(this.others.map(list));
      if (signal.aborted) return;
      const pairs = new Map(lists.flatMap((list) => list?.pairs ?? []).map((pair) => [pair.key, pair]));
      Object.assign(this, { otherPairs: pairs, denied: this.others.filter((_, at) => !lists[at]) });
      this.ask();
      const creates = this.others.flatMap((prefix, at) => {
        const create = { key: btoa(prefix), range_end: btoa(endOf(prefix)), start_revision: lists[at]?.revision + 1 };
        return lists[at] ? [{ create_request: { ...create, fragment: true } }] : [];
      });
      const renewal = this.denied.length > 0 ? [AbortSignal.timeout(REFRESH_MS)] : [];
      try {
        if (creates.length === 0) await sleep(REFRESH_MS);
        else await this.watchOthers(stream("watch", creates, AbortSignal.any([signal, ...renewal])), pairs);
      } catch (error) {
        if (!renewal[0]?.aborted) throw error;
      }
    }
  }

  async watchOthers(replies, pairs) {
    for await (const { canceled, events = [] } of replies) {
      // The next listing finds the cause: a compaction or a lost permission.
      if (canceled) return sleep(RETRY_MS);
      for (const { type, kv } of events) {
        const pair = pairOf(kv);
        if (type === "DELETE") pairs.delete(pair.key);
        else pairs.set(pair.key, pair);
      }
      if (events.length > 0) this.ask();
    }
    throw new RequestError("the stream ended");
  }

  describe(route) {
    if (route === null || route === this.route) return;
    Object.assign(this, { route, nextAt: 0 });
    this.ask();
  }

  ask() {
    this.redraw();
    this.isStale = true;
    if (this.isAsking || !this.listed || !this.otherPairs) return;
    clearTimeout(this.timer);
    this.timer = setTimeout(() => this.send(), this.nextAt - performance.now());
  }

  async send() {
    if (!this.link.isOpen || document.hidden) return;
    Object.assign(this, { isAsking: true, isStale: false });
    const { registry, denied, route, errors, withAgents } = this;
    const started = performance.now();
    const keys = encode([...this.pairs.values(), ...this.otherPairs.values()]);
    const question = { registry: textOf(registry) ?? "", keys, denied, route, traffic: errors.summary ?? {}, with_agents: withAgents };
    const result = await attempt("report", () => judge(question));
    if (result) this.result = { ...result, asked: route };
    else this.isStale = true;
    const pause = result ? Math.max(PAUSE_MS, PAUSE_FACTOR * (performance.now() - started)) : RETRY_MS;
    Object.assign(this, { isAsking: false, nextAt: route === this.route ? performance.now() + pause : 0 });
    if (this.isStale) this.ask();
    else this.timer = setTimeout(() => this.ask(), REFRESH_MS);
    this.redraw();
  }

  drawLimits() {
    return this.isTruncated && h("p.warn", `Only the first ${this.pairs.size.toLocaleString("en")} keys are shown.`);
  }

  /** A note if the viewer may not read one of `prefixes`. */
  drawDenied(...prefixes) {
    const denied = prefixes.filter((prefix) => this.denied.includes(prefix));
    return denied.length > 0 && h("p.muted", `This list may be incomplete: no permission to read ${denied.join(" and ")}`);
  }
}
