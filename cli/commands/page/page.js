// Entry point: routes between views and dispatches user input to the current one.

import { account, begin } from "./account.js";
import { fromPath, shown } from "./bytes.js";
import { Changes } from "./changes.js";
import { h } from "./dom.js";
import { discardDrafts } from "./draft.js";
import { forget, onStale } from "./freshness.js";
import { Grants } from "./grants.js";
import { Hosts } from "./hosts.js";
import * as keyboard from "./keyboard.js";
import { Keys } from "./keys.js";
import * as login from "./login.js";
import { showConnection, toRange } from "./banner.js";
import { Overview } from "./overview.js";
import * as place from "./place.js";
import { REGISTRY } from "./registry.js";
import { Store } from "./store.js";
import { drawMarks, follow, resetSurvey } from "./survey.js";

/** The first word of a URL → the tab that it belongs to. */
const TABS = { route: "routes", service: "services", host: "hosts", agents: "hosts", key: "keys", new: "keys" };
const VIEWS = { routes: Overview, services: Overview, hosts: Hosts, certificates: Overview, store: Store, keys: Keys, grants: Grants, changes: Changes };

// 10 s between redraws is enough: ages are shown in seconds only for the first two minutes.
const AGES_MS = 10_000;
// 30 s between permission refreshes, so that a new grant appears without a reload.
const PERMISSIONS_MS = 30_000;

const TITLE_CHARS_MAX = 100;

const search = document.getElementById("search");
const main = document.getElementById("main");

let view = null;
/** The user for whom the view was created; kept after the login expires. */
let viewer = null;
let isDrawn = true;

/** Whether the view has a report on the registry that the marks of the tabs are about. */
const hasMarks = () => view?.report?.registry === REGISTRY;

/** Draws once per frame, however much has changed. */
const changed = () => {
  if (!isDrawn) return;
  isDrawn = false;
  requestAnimationFrame(() => {
    isDrawn = true;
    view?.draw(search.value.trim());
    if (hasMarks() && view.report.result) drawMarks(view.report.result.marks);
    place.restoreScroll();
  });
};

// ---- routing ----

/** View class → saved state, restored when the user returns to the same URL. */
const left = new Map();
/** The URL's fragment without its parameters, and its first word. */
let opened = {};
/** True from opening a URL without a view until the first view has loaded. */
let isLanding = false;

/** Redirects a user who may not read services to their first readable range. */
const land = () => {
  if (!isLanding || link.state === "connecting") return;
  const isRefused = link.state === "refused";
  if (isRefused && account.readable.length === 0) return;
  isLanding = false;
  if (isRefused) location.replace(toRange(account.readable[0]));
};

const open = () => {
  const { address } = place.current();
  const [, section, path = ""] = /^#\/(\w+)\/?(.*)$/s.exec(address) ?? [];
  const tab = Object.hasOwn(TABS, section) ? TABS[section] : section;
  const View = Object.hasOwn(VIEWS, tab) && VIEWS[tab];
  if (!View) {
    isLanding = true;
    location.replace("#/routes");
    return;
  }
  for (const link of document.querySelectorAll("header nav a")) {
    if (/\w+/.exec(link.hash)[0] === tab) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
  const [before, known] = [opened, left.get(View)];
  opened = { address, section };
  const isNew = place.arrive(TABS[before.section] === section || known?.address === address);
  const name = Object.hasOwn(TABS, section) || tab === "keys" ? shown(fromPath(path.slice(-TITLE_CHARS_MAX))) : "";
  document.title = [name.replace(/\/$/, ""), tab, "muster"].filter(Boolean).join(" · ");
  let query = place.current().parameters.get("q") ?? "";
  if (view instanceof View && view.accepts?.(section, path) !== false) {
    if (view.go?.(section, path) && isNew) query ||= search.value;
  } else {
    if (view) leave(before.address);
    search.parentElement.hidden = !View.hint;
    search.placeholder = View.hint ?? "";
    forget();
    linked({ state: "connecting" });
    left.delete(View);
    if (known?.address === address) restoreView(known);
    else view = new View({ root: newRoot(tab), section, path, linked, changed });
  }
  search.value = query;
  applySearch(false);
};

const newRoot = (tab) => {
  main.replaceChildren(h("div", { class: tab }));
  return main.firstChild;
};

const leave = (address) => {
  view.link.close();
  view.conceal?.();
  left.set(view.constructor, { view, address, root: main.firstChild, focus: document.activeElement, scroll: scrollY });
};

const restoreView = ({ view: known, root, focus, scroll }) => {
  view = known;
  main.replaceChildren(root);
  scrollTo(0, scroll);
  focus.focus({ preventScroll: true });
  view.link.open();
};

// ---- connection and login ----

let link = {};
let countdown;

const linked = (now) => {
  const wasRefused = link.state === "refused";
  link = { ...link, cause: undefined, ...now };
  clearInterval(countdown);
  if (link.state === "lost") countdown = setInterval(() => showConnection(link), 1_000);
  showConnection(link);
  if (link.cause?.needsLogin) login.renew(reconnect);
  land();
  if (link.state === "lost" || link.cause?.needsLogin) return;
  // Refresh the permissions during and after a denial. A failed fetch is retried on the next call.
  if (wasRefused || link.state === "refused") account.isKnown = false;
  login.complete(onPermissions);
};

const onPermissions = (isOther) => {
  login.showAccount();
  showConnection(link);
  land();
  changed();
  if (isOther) view?.link.run();
};

/** After a login: the same user keeps the view and any unsaved edit; a different user gets a fresh page. */
const reconnect = () => {
  if (account.name !== viewer) {
    reset();
    return;
  }
  login.showAccount();
  view.link.run();
  changed();
};

/** Discards all views and starts over for the current user. */
const reset = () => {
  login.showAccount();
  view?.link.close();
  view = null;
  viewer = account.name;
  left.clear();
  discardDrafts();
  resetSurvey();
  open();
};

// ---- user input ----

const applySearch = (isTyped) => {
  place.setParameter("q", search.value.trim());
  view.search?.(search.value.trim(), isTyped);
  changed();
};

search.addEventListener("input", () => applySearch(true));

main.addEventListener("click", (event) => {
  const button = event.target.closest("button[data-do]");
  if (!button) return;
  view.do(button.dataset.do, button.dataset.name);
  changed();
});

main.addEventListener("input", (event) => {
  view.type(event.target.form);
  changed();
});

main.addEventListener("submit", (event) => {
  event.preventDefault();
  view.submit(event.target);
});

/** Handles Escape: clears or leaves the search field, or lets the view go back. */
const goUp = () => {
  const isSearching = document.activeElement === search;
  if (search.value && (isSearching || !view.isWriting)) {
    search.value = "";
    search.dispatchEvent(new Event("input"));
  } else if (isSearching) {
    search.blur();
  } else {
    view.leave?.();
  }
};

// ---- startup ----

// Remove the access key of `muster ui` from the URL; the browser now has a cookie.
if (location.search) history.replaceState(history.state, "", location.pathname + location.hash);

setInterval(changed, AGES_MS);
setInterval(() => (account.isKnown = false), PERMISSIONS_MS);
addEventListener("hashchange", open);
document.addEventListener("visibilitychange", () => view?.link.run());
onStale(() => showConnection(link));
keyboard.listen(goUp);
login.listen(reconnect, reset);
await begin();
reset();
await follow(() => link.state === "live" && !hasMarks());
