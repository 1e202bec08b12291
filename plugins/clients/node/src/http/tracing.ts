// Detects whether the application uses a tracer, such as OpenTelemetry.
//
// A tracer hooks into `node:http`, and adds each request to the trace of its caller. A request that
// combines several calls belongs to no caller, so by default the client does not combine calls
// while a tracer is active.

import { hasSubscribers } from "node:diagnostics_channel";
import http from "node:http";
import https from "node:https";

const OPEN_TELEMETRY = Symbol.for("opentelemetry.js.api.1");
const CHANNELS = ["http.client.request.created", "http.client.request.start"];
/**
 * Matches the last statement in the source of Node's own `request`. The function's name would not
 * tell, because tracers give their wrapper the name of the original.
 */
const ORIGINAL = /return (new ClientRequest\(|ReflectConstruct\(ClientRequest, )[\w, ]+\);\s*}$/;
/** The functions that have matched `ORIGINAL`. Every call checks, and reading a source is slow. */
const originals = new WeakSet<object>();

/** Finds OpenTelemetry by its global context, and any tracer by its hooks in `node:http`. */
export function mayBeTraced(): boolean {
  if (Reflect.get(globalThis, OPEN_TELEMETRY)?.context) return true;
  return CHANNELS.some(hasSubscribers) || isWrapper(http.request) || isWrapper(https.request);
}

function isWrapper(request: object): boolean {
  if (originals.has(request)) return false;
  // A wrapper may have its own `toString`, which shows the original.
  if (ORIGINAL.test(Function.prototype.toString.call(request))) originals.add(request);
  return !originals.has(request);
}
