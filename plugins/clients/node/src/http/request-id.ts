// Request ids of 22 letters and digits, which have 130 random bits.
//
// A node stores an id of that length without an allocation. An id that began with a hyphen would
// pass for a flag on a command line.

import { randomBytes } from "node:crypto";

const ID_LENGTH = 22;
/** One call to the system's generator serves over a hundred ids. */
const BYTES_AT_ONCE = 3072;

let unused = "";

export function newRequestId(): string {
  while (unused.length < ID_LENGTH) {
    unused = randomBytes(BYTES_AT_ONCE).toString("base64").replace(/[+/]/g, "");
  }
  const id = unused.slice(0, ID_LENGTH);
  unused = unused.slice(ID_LENGTH);
  return id;
}
