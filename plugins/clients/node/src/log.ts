// The client's log. It goes to the application's logger, and to NODE_DEBUG=leasehold.

import { debuglog } from "node:util";

/** Where the client writes its log. `console` can be used as it is. */
export interface Logger {
  debug(message: string): void;
  info(message: string): void;
  warn(message: string): void;
}

const debug = debuglog("leasehold");

export function quote(text: string): string {
  return JSON.stringify(text);
}

export function createLog(logger?: Logger): Logger {
  const writer = (level: keyof Logger) => (message: string) => {
    // A message may quote a server. With a line break in it, that text could forge a line of the
    // log.
    const line = message.replace(/[\p{Cc}\u2028\u2029]/gu, " ");
    debug("%s: %s", level, line);
    try {
      // An async logger fails by rejecting.
      Promise.resolve(logger?.[level](`leasehold: ${line}`)).catch(noteLoggerFailure);
    } catch (error) {
      noteLoggerFailure(error);
    }
  };
  return { debug: writer("debug"), info: writer("info"), warn: writer("warn") };
}

/** A broken logger must not stop the renewals. */
function noteLoggerFailure(error: unknown): void {
  debug("the logger has failed: %s", error);
}
