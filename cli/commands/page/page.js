// Entry point: routes between views and dispatches user input to the current one.

import { account, begin } from "./account.js";
import { Changes } from "./changes.js";
import { h } from "./dom.js";
import { Grants } from "./grants.js";
import { Hosts } from "./hosts.js";
import * as keyboard from "./keyboard.js";
import { Keys } from "./keys.js";
import * as login from "./login.js";
import { showConnection, toRange } from "./banner.js";
import { Overview } from "./overview.js";
import { REGISTRY } from "./registry.js";
import { Store } from "./store.js";
import { follow, resetSurvey } from "./survey.js";

/** The first word of a URL → the tab that it belongs to. */
const TABS = { route: "routes", service: "services", host: "hosts", agents: "hosts", key: "keys", new: "keys" };
const VIEWS = { routes: Overview, services: Overview, hosts: Hosts, certificates: Overview, store: Store, keys: Keys, grants: Grants, changes: Changes };

// 10 s between redraws is enough: ages are shown in seconds only for the first two minutes.
const AGES_MS = 10_000;
// 30 s between permission refreshes, so that a new grant appears without a reload.
const PERMISSIONS_MS = 30_000;

const search = document.getElementById("search");
const main = document.getElementById("main");

let view = null;
/** The user for whom the view was created; kept after the login expires. */
let viewer = null;
let isDrawn = true;

/** Draws once per frame, however much has changed. */
const changed = () => {
  if (!isDrawn) return;
  isDrawn = false;
  requestAnimationFrame(() => {
    isDrawn = true;
    view?.draw(search.value.trim());
  });
};

// ---- routing ----

/** View class → saved state, restored when the user returns to the same URL. */
const left = new Map();
let address;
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
  const [, section, path = ""] = /^#\/(\w+)\/?(.*)$/s.exec(location.hash) ?? [];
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
  const before = address;
  address = location.hash;
  document.title = `${tab} · muster`;
  if (view instanceof View && view.go && view.accepts?.(section, path) !== false) {
    if (!view.go(section, path)) search.value = "";
    changed();
    return;
  }
  if (view) leave(before);
  search.parentElement.hidden = !View.hint;
  search.placeholder = View.hint ?? "";
  linked({ state: "connecting" });
  const known = left.get(View);
  left.delete(View);
  if (known?.address === address) {
    restoreView(known);
    return;
  }
  search.value = "";
  const root = h("div", { class: tab });
  main.replaceChildren(root);
  view = new View({ root, section, path, linked, changed });
};

const leave = (address) => {
  view.link.close();
  const [root, focus, scroll, query] = [main.firstChild, document.activeElement, scrollY, search.value];
  left.set(view.constructor, { view, address, root, focus, scroll, query });
};

const restoreView = ({ view: known, root, focus, scroll, query }) => {
  view = known;
  search.value = query;
  main.replaceChildren(root);
  scrollTo(0, scroll);
  focus.focus({ preventScroll: true });
  view.link.open();
  changed();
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
  resetSurvey();
  open();
};

// ---- user input ----

search.addEventListener("input", () => {
  view.search?.(search.value.trim());
  changed();
});

main.addEventListener("click", (event) => {
  const button = event.target.closest("button[data-do]");
  if (!button) return;
  view.do(button.dataset.do, button.dataset.name);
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
if (location.search) history.replaceState(null, "", location.pathname + location.hash);
// The browser would restore the scroll position before the content has loaded.
history.scrollRestoration = "manual";

setInterval(changed, AGES_MS);
setInterval(() => (account.isKnown = false), PERMISSIONS_MS);
addEventListener("hashchange", open);
document.addEventListener("visibilitychange", () => view?.link.run());
keyboard.listen(goUp);
login.listen(reconnect, reset);
await begin();
reset();
await follow({
  isLive: () => link.state === "live",
  lent: () => (view instanceof Overview && view.prefix === REGISTRY ? view.report.result : null),
  changed,
});
