// The Store view: members, leader, revision, quota, alarms and leases. These cannot be watched, so the view polls.

import { session } from "./account.js";
import { endOf, shown, toPath } from "./bytes.js";
import { breakable, columns, h, show } from "./dom.js";
import { call, metrics, range, stream } from "./gateway.js";
import { Link, sleep } from "./link.js";
import { json, toHost } from "./registry.js";
import { FLEET } from "./report.js";
import { number, size, duration } from "./format.js";

// 3 s: a leader change appears promptly, and 100 open pages cause about 30 polls per second.
const POLL_MS = 3_000;
// Leases, the compact revision, the hosts and the metrics are fetched every fifth round.
const SLOW_ROUNDS = 5;
// 50 leases with their keys; each costs one request.
const LEASES_SHOWN = 50;
// An unused key, read only to find the compact revision.
const PROBE_KEY = "\0muster ui";
// 2 s: the compact revision is optional, so do not wait long for it.
const TIMEOUT_MS = 2_000;
// Stands for the member that serves the page.
const OWN = "own";
// Percent of the quota from which the store itself warns.
const FULL = 80;

export class Store {
  constructor({ root, linked, changed }) {
    this.root = root;
    this.link = new Link(async (signal, link) => {
      for (let round = 0; !signal.aborted; round += 1) {
        const overview = await fetchOverview(round % SLOW_ROUNDS === 0 ? {} : this.overview);
        if (signal.aborted) return;
        this.overview = overview;
        link.live(overview, Number(overview.leader ?? 0) > 0);
        changed();
        await sleep(POLL_MS);
      }
    }, linked);
  }

  draw() {
    const { overview } = this;
    if (!overview) return;
    const { members, leader, alarms, leases } = overview;
    const leading = members.find(({ id }) => id === leader);
    show(
      this.root,
      h(
        "dl.figures",
        figure(
          "Leader",
          leading ? leading.name || leading.id : h("span.state.bad", "none"),
          `term ${number(overview.term)}`,
        ),
        figure(
          "Revision",
          number(overview.revision),
          overview.kept === null ? "" : `history from ${number(overview.kept)}`,
        ),
        quotaFigure(overview),
        figure("Alarms", alarms.length === 0 ? "none" : h("span.state.bad", alarms.join(", "))),
        figure("Leases", leases.count === null ? "–" : number(leases.count), leases.cause),
      ),
      h("h2", "Members"),
      h(
        "table.members",
        columns("Member", "Role", "Version", "Size", "Applied", "Address"),
        h(
          "tbody",
          members.map((member) => row(member, overview)),
        ),
      ),
      leases.shown.length > 0 && [
        h("h2", "Leases", leases.count > leases.shown.length && h("small", ` the first ${leases.shown.length}`)),
        h("table.leases", columns("Lease", "Remaining", "TTL", "Keys"), h("tbody", leases.shown.map(lease))),
      ],
    );
  }
}

const figure = (name, value, more) =>
  h("div", { "data-key": name }, h("dt", name), h("dd", value, more && h("small", more)));

const quotaFigure = ({ size: used, quota }) => {
  if (!quota) return figure("Size", size(used));
  const percent = Math.round((used * 100) / quota);
  return figure("Size", size(used), [
    h("meter", { value: used, max: quota, high: (quota * FULL) / 100, optimum: 0 }),
    " ",
    h("span.count", `${percent} % of ${size(quota)}`),
  ]);
};

const row = (member, { leader, applied, pages }) => {
  const { id, name, host, urls, isLearner, status, cause } = member;
  const hex = BigInt(id).toString(16);
  const sample = (pattern) => new RegExp(`^${pattern}`, "m").exec(pages.get(id) ?? pages.get(OWN) ?? "")?.[1];
  const connected = status ? "1" : sample(`etcd_network_active_peers{.*Remote="${hex}"} (\\d)`);
  const isAway = cause || connected === "0";
  const version = session.version ?? sample('muster_build_info{version="(.*?)"');
  const role = id === leader ? "leader" : isLearner ? "learner" : "follower";
  const absence = host ? "silent" : "away";
  // The web UI of a member that cannot be queried from here.
  const links = urls.map((url) => h("a.row", { href: `${url}/ui/#/store` }, url));
  const behind = status ? applied - status.applied : 0;
  return h(
    "tr",
    { "data-key": id },
    h("th", { scope: "row", title: hex }, host ? h("a.row", { href: toHost(name) }, name) : name || "never started"),
    h(
      "td.status",
      h(`span.state.${isAway ? "bad" : connected || id === leader ? "good" : "plain"}`, { title: cause?.message }, isAway ? absence : role),
    ),
    h("td.version", status && (version ? `muster ${version}` : `etcd ${status.version}`)),
    h("td.size", { "data-label": "Size" }, status && size(status.size)),
    h("td.applied", { "data-label": "Applied" }, status && number(status.applied), behind > 0 && h("small", ` ${number(behind)} behind`)),
    h("td.address", host?.address ?? (status || cause ? urls.join(", ") : links)),
  );
};

const lease = ({ id, left, granted, keys }) =>
  h(
    "tr",
    { "data-key": id },
    h("td.mono", { "data-label": "Lease" }, BigInt(id).toString(16)),
    h("td.left", { "data-label": "Remaining" }, h(`span.state.${left < granted / 2 ? "warn" : "plain"}`, duration(left))),
    h("td.granted", { "data-label": "TTL" }, duration(granted)),
    h(
      "td.keys",
      keys.slice(0, 3).map((key) => h("a.row", { href: `#/key/${toPath(key)}` }, breakable(shown(key)))),
      keys.length > 3 && h("small", `and ${number(keys.length - 3)} more`),
    ),
  );

// ---- requests ----

/** Polls the store. `leases`, `kept`, `hosts` and `pages` are reused if passed in, even if they record a failure. */
const fetchOverview = async ({ leases: leasesAsked = leasesNow(), kept: keptAsked = compactRevision().catch(() => null), hosts, pages }) => {
  const [{ members: list }, alarms, leases, kept] = await Promise.all([
    call("cluster/member/list"),
    call("maintenance/alarm").catch(() => ({})),
    leasesAsked,
    keptAsked,
  ]);
  const isInFleet = list.some(hostIdOf);
  if (isInFleet && !list.every((member) => hosts?.has(hostIdOf(member)))) hosts = await fetchHosts();
  const isEachAsked = session.members && !isInFleet;
  const members = await fetchStatuses(list, hosts, isEachAsked);
  const replies = members.map(({ status }) => status).filter(Boolean);
  if (replies.length === 0) throw members[0].cause;
  const newest = replies.reduce((a, b) => (b.term > a.term || (b.term === a.term && b.revision > a.revision) ? b : a));
  const maxOf = (field) => Math.max(...replies.map((status) => status[field]));
  const name = (id) => members.find((member) => member.id === id)?.name ?? id;
  return {
    members: members.sort((a, b) => (a.name < b.name ? -1 : 1)),
    leader: newest.leader,
    term: newest.term,
    revision: newest.revision,
    applied: maxOf("applied"),
    size: maxOf("size"),
    quota: maxOf("quota"),
    alarms: (alarms.alarms ?? []).map(({ alarm, memberID }) => `${alarm} on ${name(memberID)}`),
    leases,
    kept,
    hosts,
    pages: pages ?? (await fetchMetrics(members, isEachAsked)),
  };
};

/** The id of a member's host in a fleet, as in `catalog::fleet::server_name`. */
const hostIdOf = ({ peerURLs: [url] = [] }) => /^https:\/\/(\w+)\.fleet\.invalid\b/.exec(url)?.[1];

/** The fleet's hosts by id; none if this user may not read them. */
const fetchHosts = async () => {
  const [prefix] = FLEET;
  const { pairs } = await range(prefix, endOf(prefix), { serializable: true }).catch(() => ({ pairs: [] }));
  const hosts = pairs.map(({ value }) => json(value)).filter((host) => typeof host?.name === "string");
  return new Map(hosts.map((host) => [host.id, host]));
};

// The metrics name muster's version, and the members that a member is connected to.
const fetchMetrics = async (members, isEachAsked) => {
  // `muster ui` needs to be told which member to ask.
  const own = { "muster-member": members.find(({ status }) => status).id };
  if (!isEachAsked) return new Map([[OWN, members.length > 1 || session.members ? await metrics(own) : ""]]);
  const answering = members.filter(({ status }) => status);
  return new Map(await Promise.all(answering.map(async ({ id }) => [id, await metrics({ "muster-member": id })])));
};

// A member reports only its own status. `muster ui` can query every member, except in a fleet, whose client URLs are local to their
// hosts. A store's own page can query only that member.
const fetchStatuses = async (list, hosts, isEachAsked) => {
  const own = isEachAsked ? null : statusOf(await call("maintenance/status"));
  return Promise.all(
    list.map(async (listed) => {
      const { ID: id, name = "", clientURLs = [], isLearner = false } = listed;
      const host = hosts?.get(hostIdOf(listed));
      const member = { id, name: host?.name ?? name, host, urls: hostIdOf(listed) ? [] : clientURLs, isLearner };
      if (own) return own.id === id ? { ...member, status: own } : member;
      try {
        return { ...member, status: statusOf(await call("maintenance/status", {}, { "muster-member": id })) };
      } catch (cause) {
        return { ...member, cause };
      }
    }),
  );
};

const statusOf = ({ header, version, leader, dbSize, dbSizeQuota, raftAppliedIndex, raftTerm }) => ({
  id: header.member_id,
  revision: Number(header.revision ?? 0),
  version,
  leader,
  size: Number(dbSize ?? 0),
  quota: Number(dbSizeQuota ?? 0),
  applied: Number(raftAppliedIndex ?? 0),
  term: Number(raftTerm ?? 0),
});

const leasesNow = async () => {
  try {
    const { leases = [] } = await call("lease/leases", {});
    const pending = leases
      .slice(0, LEASES_SHOWN)
      .map(({ ID }) => call("lease/timetolive", { ID, keys: true }).catch(() => ({})));
    const replies = (await Promise.all(pending)).filter(({ TTL }) => Number(TTL ?? -1) >= 0);
    const shown = replies.map(({ ID, TTL, grantedTTL, keys = [] }) => ({
      id: ID,
      left: Number(TTL),
      granted: Number(grantedTTL),
      keys: keys.map(atob),
    }));
    return { count: leases.length, shown };
  } catch (error) {
    return { count: null, shown: [], cause: error.message };
  }
};

// No API returns the compact revision, but a watch on a compacted revision is cancelled with it.
const compactRevision = async () => {
  try {
    await range(PROBE_KEY, "", { revision: 1, count_only: true });
    return 1;
  } catch (error) {
    // Nothing was ever written.
    if (error.message.includes("future revision")) return 1;
    if (!error.message.includes("compacted")) throw error;
  }
  const create = { key: btoa(PROBE_KEY), start_revision: 1 };
  for await (const reply of stream("watch", [{ create_request: create }], AbortSignal.timeout(TIMEOUT_MS))) {
    if (reply.canceled) return Number(reply.compact_revision);
  }
  return null;
};
