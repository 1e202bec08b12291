// Reads the settings of the connections from the options and the LEASEHOLD_* variables.

import { readFileSync } from "node:fs";
import { unescape } from "node:querystring";
import type { SecureContextOptions } from "node:tls";
import { type Logger, quote } from "../log.js";
import type { ClientOptions } from "../options.js";
import { Credential } from "./credential.js";

const DEFAULT_SERVER = "http://127.0.0.1:7070";
/** Only this machine may be named without a scheme. Another host might have needed https://. */
const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\]):\d+(\/|$)/i;
/** A page of the dashboard. `/ui/prod` may be a gateway's prefix, but no prefix has a query. */
const DASHBOARD = /^(\w+:\/\/[^?#]+)\/ui(\/?|(\/[^/?#]*)?[?#].*)$/;
const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;
const HEADER_VALUE = /^[\t -~]*$/;
/** Gateways commonly refuse more. */
const HEADER_BYTES_MAX = 16 * 1024;
/** The client sets these, or they would change how a request is framed or what it means. */
const RESERVED_HEADERS = [
  /^(accept-encoding|connection|expect|host|keep-alive|te|trailer|transfer-encoding|upgrade)$/i,
  /^(content-(encoding|length|type)|if-match|if-none-match|leasehold-.*|user-agent)$/i,
];

export interface HttpProxy {
  /** It has no user and no password. */
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
}

/** A blank value means that the setting was left out, as an unset variable in a template gives. */
export function given(value: string | undefined): string | undefined {
  return `${value ?? ""}`.trim() ? value : undefined;
}

export function readServers(options: ClientOptions): URL[] {
  const list = [options.servers ?? process.env.LEASEHOLD_SERVER].flat().join(",");
  // This comes before the split, because a password may have a comma.
  if (list.includes("@")) throw malformedServer(list);
  const addresses = list.split(",").filter(given);
  if (addresses.length > 0) return addresses.map((address) => parseServer(address.trim()));
  // An empty option does not mean the default, which could be another service.
  if (options.servers === undefined || options.servers === null) return [new URL(DEFAULT_SERVER)];
  throw new RangeError("the list of server addresses is empty");
}

function parseServer(address: string): URL {
  const url = (LOOPBACK.test(address) ? `http://${address}` : address).replace(DASHBOARD, "$1");
  const isUrl = url.split("://").length === 2 && /^https?:\/\/[^@?#]+$/i.test(url);
  if (isUrl && URL.canParse(url) && new URL(url).port !== "0") return new URL(url);
  throw malformedServer(address);
}

function malformedServer(url: string): RangeError {
  return new RangeError(
    `the server address ${redact(url)} is not a single URL like ${DEFAULT_SERVER}`,
  );
}

export function readCredential(options: ClientOptions, log: Logger): Credential {
  const { credential, credentialFile } = options;
  const isInOptions = given(credential) ?? given(credentialFile);
  if (isInOptions) return new Credential(given(credential), given(credentialFile), log);
  const { env } = process;
  return new Credential(given(env.LEASEHOLD_CREDENTIAL), given(env.LEASEHOLD_CREDENTIAL_FILE), log);
}

export function readTls(options: ClientOptions): SecureContextOptions {
  const caFile = given(options.caFile) ?? given(process.env.LEASEHOLD_SERVER_CA);
  const ca = caFile ? readFileSync(caFile, "utf8").trim() : undefined;
  const tls = { ca, ...options.tls };
  // An empty text would mean the machine's CAs.
  if (tls.ca === "") throw new RangeError(`${ca === "" ? caFile : "tls.ca"} is empty`);
  return tls;
}

export function readProxy({ proxy }: ClientOptions): HttpProxy | undefined {
  if (given(proxy) === undefined) return undefined;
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

/** Returns a copy without the blank headers. No error shows a value, which may be a secret. */
export function readHeaders(options: ClientOptions, credential: string): Record<string, string> {
  const { headers = {} } = options;
  // A Map, a Headers or a Promise would pass for an empty object.
  if (Object.prototype.toString.call(headers) !== "[object Object]") {
    throw new TypeError('headers must be a plain object, like { "X-Api-Key": key }');
  }
  const pairs = Object.entries(headers).filter(([name, value]) => checkedValue(name, value));
  const reserved: RegExp[] = [];
  if (credential) reserved.push(/^authorization$/i);
  if (given(options.proxy)) reserved.push(/^proxy-authorization$/i);
  const names = new Set<string>();
  let bytes = 0;
  for (const [name, value] of pairs) {
    refuseReserved(name, reserved);
    if (names.has(name.toLowerCase())) throw new RangeError(`headers has ${quote(name)} twice`);
    names.add(name.toLowerCase());
    bytes += name.length + value.length;
  }
  if (bytes > HEADER_BYTES_MAX) {
    throw new RangeError(`headers has ${bytes} bytes, and may have at most ${HEADER_BYTES_MAX}`);
  }
  return Object.fromEntries(pairs.map(([name, value]) => [name, value.trim()]));
}

/** Returns the value without the white space around it, such as the last newline of a file. */
function checkedValue(name: string, value: unknown): string {
  // A whole line may have been given as the name.
  const shown = quote(name.replace(/:.+/s, ":..."));
  if (!HEADER_NAME.test(name)) {
    throw new RangeError(`headers has the key ${shown}, which is not the name of a header`);
  }
  refuseReserved(name, RESERVED_HEADERS);
  if (typeof value !== "string") {
    throw new TypeError(`the value of the header ${shown} must be a string, not ${typeof value}`);
  }
  if (HEADER_VALUE.test(value.trim())) return value.trim();
  throw new RangeError(`the value of the header ${shown} is not one line of printable ASCII`);
}

function refuseReserved(name: string, reserved: readonly RegExp[]): void {
  if (reserved.some((pattern) => pattern.test(name))) {
    throw new RangeError(`headers has ${quote(name)}, which only the client itself may set`);
  }
}

function redact(url: string): string {
  return quote(url.replace(/^(\w+:\/\/)?.*@/s, "$1...@"));
}
