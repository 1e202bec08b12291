// The bearer credential that goes with each request. A credential from a file is read again every
// few seconds and after a 401, so that it can be rotated while the client runs.

import { readFileSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { steadyNow } from "../clock.js";
import { messageOf } from "../errors.js";
import type { Logger } from "../log.js";

/** This is short, so that a rotated credential is usually in use before the old one is revoked. */
const RELOAD_MS = 5000;
const ONE_WORD = /^[!-~]+$/;

export class Credential {
  readonly #file: string | undefined;
  readonly #log: Logger;
  #text: string;
  #loadedAt = steadyNow();

  constructor(text: string | undefined, file: string | undefined, log: Logger) {
    this.#file = text ? undefined : file;
    this.#log = log;
    // `trim` removes a byte order mark too.
    this.#text = (this.#file ? readFileSync(this.#file, "utf8") : (text ?? "")).trim();
    if ((this.#file || this.#text) && !ONE_WORD.test(this.#text)) {
      throw new RangeError(`${this.#file ?? "the credential"} is not one word of printable ASCII`);
    }
  }

  /**
   * The credential, or "" if there is none. If the file is due to be read again, that happens in
   * the background, so that a slow disk never delays a renewal.
   */
  current(): string {
    if (steadyNow() - this.#loadedAt > RELOAD_MS) void this.reload();
    return this.#text;
  }

  /**
   * Reads the file again, and returns the credential. After a failure, the last one stays in use.
   */
  async reload(): Promise<string> {
    this.#loadedAt = steadyNow();
    try {
      // Only a regular file is read again, because a pipe can be read only once.
      if (this.#file && (await stat(this.#file)).isFile()) {
        const text = (await readFile(this.#file, "utf8")).trim();
        if (ONE_WORD.test(text)) this.#text = text;
      }
    } catch (error) {
      this.#log.debug(`the previous credential stays in use: ${messageOf(error)}`);
    }
    return this.#text;
  }
}
