// The bearer credential, which may come from a file that is rotated.

import { readFileSync } from "node:fs";
import { readFile, stat } from "node:fs/promises";
import { steadyNow } from "../clock.js";
import { messageOf } from "../errors.js";
import type { Logger } from "../log.js";

/** A rotated credential is in use well before the old one is revoked. */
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

  /** Never waits for the file. It is empty if there is no credential. */
  current(): string {
    if (steadyNow() - this.#loadedAt > RELOAD_MS) void this.reload();
    return this.#text;
  }

  /** A file that cannot be read now leaves the last text in use. */
  async reload(): Promise<string> {
    this.#loadedAt = steadyNow();
    try {
      // A pipe can be read only once.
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
