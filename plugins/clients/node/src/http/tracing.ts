// Looks for a tracer, which adds its spans and headers to the requests below the client.

import { hasSubscribers } from "node:diagnostics_channel";
import http from "node:http";
import https from "node:https";

const OPEN_TELEMETRY = Symbol.for("opentelemetry.js.api.1");
const CHANNELS = ["http.client.request.created", "http.client.request.start"];
/** The last statement of Node's own `request`. Tracers give a wrapper the name of the original. */
const ORIGINAL = /return (new ClientRequest\(|ReflectConstruct\(ClientRequest, )[\w, ]+\);\s*}$/;
/** Every call asks, and reading a function's source is slow. */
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
