// Reads the settings of the connections from the options and the LEASEHOLD_* variables.

import { readFileSync } from "node:fs";
import { unescape } from "node:querystring";
import type { SecureContextOptions } from "node:tls";
import { type Logger, quote } from "../log.js";
import type { ClientOptions } from "../options.js";
import { Credential } from "./credential.js";

const DEFAULT_SERVER = "http://127.0.0.1:7070";
const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;
const HEADER_VALUE = /^[\t -~]*$/;
/** Gateways commonly refuse more. */
const HEADER_BYTES_MAX = 16 * 1024;
/** The client sets these, or they would change how a request is framed. */
const RESERVED_HEADERS = new Set([
  "accept-encoding",
  "authorization",
  "connection",
  "content-encoding",
  "content-length",
  "content-type",
  "expect",
  "host",
  "leasehold-correlation-id",
  "leasehold-timeout-ms",
  "proxy-authorization",
  "trailer",
  "transfer-encoding",
  "upgrade",
  "user-agent",
]);

export interface HttpProxy {
  /** It has no user and no password. */
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
}

export function readServers(options: ClientOptions): URL[] {
  const lists = [options.servers ?? (process.env.LEASEHOLD_SERVER || DEFAULT_SERVER)].flat();
  const list = lists.join(",");
  // This comes before the split, because a password may have a comma.
  if (list.includes("@")) throw malformedServer(list);
  const urls = list
    .split(",")
    .map((url) => url.trim())
    .filter(Boolean);
  if (urls.length === 0) throw new RangeError("the list of server addresses is empty");
  return urls.map(parseServer);
}

function parseServer(url: string): URL {
  const hasOneScheme = url.split("://").length === 2;
  if (hasOneScheme && /^https?:\/\/[^@?#]+$/i.test(url) && URL.canParse(url)) return new URL(url);
  throw malformedServer(url);
}

function malformedServer(url: string): RangeError {
  return new RangeError(
    `the server address ${redact(url)} is not a single URL like ${DEFAULT_SERVER}`,
  );
}

export function readCredential(options: ClientOptions, log: Logger): Credential {
  const isInOptions = Boolean(options.credential ?? options.credentialFile);
  if (isInOptions) return new Credential(options.credential, options.credentialFile, log);
  const { env } = process;
  return new Credential(env.LEASEHOLD_CREDENTIAL, env.LEASEHOLD_CREDENTIAL_FILE, log);
}

export function readTls(options: ClientOptions): SecureContextOptions {
  const caFile = options.caFile ?? process.env.LEASEHOLD_SERVER_CA;
  const ca = caFile ? readFileSync(caFile, "utf8").trim() : undefined;
  const tls = { ca, ...options.tls };
  // An empty text would mean the machine's CAs.
  if (tls.ca === "") throw new RangeError(`${ca === "" ? caFile : "tls.ca"} is empty`);
  return tls;
}

export function readProxy({ proxy }: ClientOptions): HttpProxy | undefined {
  if (proxy === undefined || proxy === "") return undefined;
  if (typeof proxy !== "string") throw new TypeError(`proxy must be a string, not ${typeof proxy}`);
  const isUrl = /^http:\/\/[^/?#]+\/?$/i.test(proxy) && URL.canParse(proxy);
  if (!isUrl || new URL(proxy).port === "0") {
    throw new RangeError(`the proxy ${redact(proxy)} is not http://[user:password@]host:port`);
  }
  const { origin, username, password } = new URL(proxy);
  const url = new URL(origin);
  if (!username && !password) return { url, headers: {} };
  const login = Buffer.from(unescape(`${username}:${password}`)).toString("base64");
  return { url, headers: { "Proxy-Authorization": `Basic ${login}` } };
}

/** Returns a copy. No error shows a value, which may be a secret. */
export function readHeaders({ headers = {} }: ClientOptions): Record<string, string> {
  // A Map, a Headers or a Promise would pass for an empty object.
  if (Object.prototype.toString.call(headers) !== "[object Object]") {
    throw new TypeError('headers must be a plain object, like { "X-Api-Key": key }');
  }
  const pairs = Object.entries(headers);
  const names = new Set<string>();
  let bytes = 0;
  for (const [name, value] of pairs) {
    checkHeader(name, value);
    if (names.has(name.toLowerCase())) throw new RangeError(`headers has ${quote(name)} twice`);
    names.add(name.toLowerCase());
    bytes += name.length + value.length;
  }
  if (bytes > HEADER_BYTES_MAX) {
    throw new RangeError(`headers has ${bytes} bytes, and may have at most ${HEADER_BYTES_MAX}`);
  }
  return Object.fromEntries(pairs);
}

function checkHeader(name: string, value: unknown): void {
  // A whole line may have been given as the name.
  const shown = quote(name.replace(/:.+/s, ":..."));
  if (!HEADER_NAME.test(name)) {
    throw new RangeError(`headers has the key ${shown}, which is not the name of a header`);
  }
  if (RESERVED_HEADERS.has(name.toLowerCase())) {
    throw new RangeError(`headers has ${shown}, which only the client itself may set`);
  }
  if (typeof value !== "string") {
    throw new TypeError(`the value of the header ${shown} must be a string, not ${typeof value}`);
  }
  if (!HEADER_VALUE.test(value)) {
    throw new RangeError(`the value of the header ${shown} is not one line of printable ASCII`);
  }
}

function redact(url: string): string {
  return quote(url.replace(/^(\w+:\/\/)?.*@/s, "$1...@"));
}
