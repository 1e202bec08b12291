// Reads the settings of the connections from the options and the LEASEHOLD_* variables.

import { readFileSync } from "node:fs";
import { unescape } from "node:querystring";
import type { SecureContextOptions } from "node:tls";
import { type Logger, quote } from "../log.js";
import type { ClientOptions } from "../options.js";
import { Credential } from "./credential.js";

const DEFAULT_SERVER = "http://127.0.0.1:7070";
/**
 * An address of this machine, which may be given without a scheme. For another host, assuming
 * http:// could give the credential away.
 */
const LOOPBACK = /^(localhost|127(\.\d+){3}|\[::1\]):\d+(\/|$)/i;
/**
 * The URL of a page of a node's dashboard, as a user copies it from the browser. The first group is
 * the node's base URL. Behind a gateway, a path like `/ui/prod` may itself be the base of a node,
 * so a path below `/ui` counts as a page only if it has a query or a fragment.
 */
const DASHBOARD = /^(\w+:\/\/[^?#]+)\/ui(\/?|(\/[^/?#]*)?[?#].*)$/;
const HEADER_NAME = /^[\w!#$%&'*+.^`|~-]+$/;
const HEADER_VALUE = /^[\t -~]*$/;
/** Limits the names and values of the custom headers together. Gateways commonly refuse more. */
const HEADER_BYTES_MAX = 16 * 1024;
/**
 * An application may not set these headers. The client sets them itself, or they would change how a
 * request is framed or what it means.
 */
const RESERVED_HEADERS = [
  /^(accept-encoding|connection|expect|host|keep-alive|te|trailer|transfer-encoding|upgrade)$/i,
  /^(content-(encoding|length|type)|if-match|if-none-match|leasehold-.*|user-agent)$/i,
  /^work-(exit-code|outcome)$/i,
];

export interface HttpProxy {
  /** The proxy's URL without the user and the password, which are in `headers`. */
  readonly url: URL;
  readonly headers: Readonly<Record<string, string>>;
}

/** Returns undefined for a blank setting, such as a variable that a template has left unfilled. */
export function given(value: string | undefined): string | undefined {
  return `${value ?? ""}`.trim() ? value : undefined;
}

export function readServers(options: ClientOptions): URL[] {
  const list = [options.servers ?? process.env.LEASEHOLD_SERVER].flat().join(",");
  // This check comes before the split. A password may contain a comma, and the error for a part of
  // the address would then show a part of the password.
  if (list.includes("@")) throw malformedServer(list);
  const addresses = list.split(",").filter(given);
  if (addresses.length > 0) return addresses.map((address) => parseServer(address.trim()));
  // A blank variable means the default server, but an empty option is an error. The caller meant to
  // name a service, and the default could be a different one.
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
  // Node.js would take an empty `ca` as unset, and would trust its default CAs instead.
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

/**
 * Checks the custom headers, and returns a copy without the blank ones. No error shows a value,
 * because a value may be a secret.
 */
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
  // The caller may have given a whole line "Name: secret" as the name. The error must not show the
  // secret.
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

/** Quotes a URL for an error, without the user and the password that it may contain. */
function redact(url: string): string {
  return quote(url.replace(/^(\w+:\/\/)?.*@/s, "$1...@"));
}
