// The account button and the login dialog.

import { account, begin, loadPermissions, logIn, logOut, session } from "./account.js";
import { show } from "./dom.js";

const [button, dialog, reason, problem] = ["account", "login", "login-reason", "login-problem"].map((id) =>
  document.getElementById(id),
);

// 5 s: if a renewed token is rejected sooner than this, another renewal will not help.
const RENEWED_MS = 5_000;
let renewed = -RENEWED_MS;

/** Updates the account button. `isAsked` is true if the store requires a login. */
export const showAccount = (isAsked) => {
  button.hidden = account.name === null && !isAsked;
  // Whoever has the address of `muster ui` acts as its user, so a logout would protect nothing.
  button.disabled = account.name !== null && account.name === session.user;
  button.title = button.disabled ? "To log out, stop muster ui" : "";
  const parts = [account.name, account.writable.length === 0 && "read only", !button.disabled && "log out"];
  show(button, account.name === null ? "log in" : parts.filter(Boolean).join(" · "));
};

/** Fetches the permissions if needed, then calls `changed` with whether the readable ranges differ. */
export const complete = async (changed) => {
  if (account.isKnown || account.name === null) return;
  const before = account.readable;
  await loadPermissions();
  changed(JSON.stringify(account.readable) !== JSON.stringify(before));
};

/** Handles a missing or invalid token: renews it and calls `reconnect`, or opens the login dialog. */
export const renew = async (reconnect) => {
  if (dialog.open) return;
  // Tokens become invalid on expiry and when users or roles change. `muster ui` can log its own user in again.
  if (account.name === session.user && performance.now() - renewed > RENEWED_MS) {
    renewed = performance.now();
    // If this fails, the next request reports the error.
    await begin().catch(() => {});
    reconnect();
    return;
  }
  const previousUser = account.name;
  logOut();
  showAccount(true);
  reason.textContent = previousUser ? `The session of ${previousUser} is no longer valid. Log in again.` : "This store requires a login.";
  dialog.showModal();
};

/** Installs the handlers. Calls `reconnect` after a login and `reset` after a logout. */
export const listen = (reconnect, reset) => {
  dialog.addEventListener("submit", async (event) => {
    event.preventDefault();
    const { name, password } = event.target.elements;
    try {
      await logIn(name.value, password.value);
      problem.hidden = true;
      password.value = "";
      dialog.close();
      reconnect();
    } catch (error) {
      problem.hidden = false;
      problem.textContent = error.message;
      password.select();
    }
  });
  button.addEventListener("click", () => {
    if (account.name === null) {
      dialog.showModal();
      return;
    }
    logOut();
    reset();
  });
};
