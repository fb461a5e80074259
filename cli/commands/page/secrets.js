// Keeps the secrets in the versions of one key off the screen until the user asks for them. The server finds them.

import { bytesOf, shown, textOf } from "./bytes.js";
import { attempt } from "./freshness.js";
import { judge } from "./gateway.js";

export const SOURCE = "secrets";
const RETRY_MS = 3_000;

export class Secrets {
  /** @type {Map<number, string | null | undefined>} By revision: the value without its secrets, or null if it has none. */
  #hidden = new Map();
  isRevealed = false;
  /** Rises with each answer. */
  answers = 0;

  /** @param {() => void} changed */
  constructor(changed) {
    this.changed = changed;
  }

  /** Whether a version has a secret, or may have one because it could not be checked. */
  get hasAny() {
    return [...this.#hidden.values()].some((value) => value !== null && (value !== undefined || this.hasFailed));
  }

  /**
   * The bytes to show; undefined until the value has been checked.
   * @param {{ key: string, value: string, revision: number }} pair
   */
  of(pair) {
    if (this.isRevealed) return pair.value;
    if (!this.#hidden.has(pair.revision)) this.#check(pair);
    const hidden = this.#hidden.get(pair.revision);
    return hidden === null ? pair.value : hidden;
  }

  /** @param {{ key: string, value: string, revision: number }} pair */
  async #check({ key, value, revision }) {
    this.#hidden.set(revision, undefined);
    const text = textOf(value);
    const answer = await attempt(SOURCE, () => judge({ value: [shown(key), text ?? value] }));
    this.hasFailed = !answer;
    if (answer) this.#hidden.set(revision, answer.hidden && (text === null ? "[redacted]" : bytesOf(answer.hidden)));
    else setTimeout(() => this.#hidden.delete(revision) && this.#redraw(), RETRY_MS);
    this.#redraw();
  }

  #redraw() {
    this.answers += 1;
    this.changed();
  }
}
