// One configured server: its pool of connections, and the sending of a request to it.
//
// With a proxy, a request to an http:// server goes to the proxy with the full URL as its path, and
// a request to an https:// server goes through a CONNECT tunnel.

import http from "node:http";
import https from "node:https";
import type { SecureContextOptions } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { Addresses } from "./addresses.js";
import { Exchange, type HttpRequest } from "./exchange.js";
import type { HttpProxy } from "./settings.js";
import { type DialOptions, TunnelAgent } from "./tunnel.js";

/**
 * Limits only the idle connections. Connections in use have no limit, so that acquires which wait
 * for a lock cannot keep a renewal from getting a connection.
 */
const IDLE_MAX = 64;

export class Server {
  readonly url: string;
  readonly #agent: http.Agent;
  readonly #peer: http.RequestOptions;
  readonly #pathPrefix: string;
  readonly #proxyHeaders: http.OutgoingHttpHeaders | undefined;
  readonly #customHeaders: http.OutgoingHttpHeaders;
  readonly #addresses = new Addresses();
  /**
   * Counts the calls of `dropConnections`, so that a request can tell whether one came after it.
   */
  #drops = 0;

  constructor(
    url: URL,
    tls: SecureContextOptions,
    proxy: HttpProxy | undefined,
    customHeaders: http.OutgoingHttpHeaders,
  ) {
    this.#customHeaders = customHeaders;
    const basePath = url.pathname.replace(/\/+$/, "");
    this.url = url.origin + basePath;
    this.#agent = createAgent(url, tls, proxy);
    // All its connections are alike. The agent would otherwise build the name of their pool several
    // times for each request, from all options and the whole text of the certificates.
    this.#agent.getName = () => this.url;
    if (proxy && url.protocol === "http:") {
      this.#peer = urlToHttpOptions(proxy.url);
      this.#pathPrefix = this.url;
      this.#proxyHeaders = { Host: url.host, ...proxy.headers };
    } else {
      this.#peer = urlToHttpOptions(url);
      this.#pathPrefix = basePath;
    }
  }

  send(request: HttpRequest): Exchange {
    const options: DialOptions = {
      agent: this.#agent,
      host: this.#peer.hostname,
      port: this.#peer.port,
      method: request.body ? "POST" : "GET",
      path: this.#pathPrefix + request.path,
      headers: { ...this.#customHeaders, ...request.headers, ...this.#proxyHeaders },
      lookup: this.#addresses.lookup(request.isUrgent),
      autoSelectFamily: true,
    };
    const exchange = new Exchange(request, options, this.#addresses);
    const earlierDrops = this.#drops;
    const closeIfDropped = () => {
      if (this.#drops > earlierDrops) exchange.closeConnection();
    };
    exchange.response.then(closeIfDropped, closeIfDropped);
    return exchange;
  }

  /**
   * Closes the idle connections now, and those in use when they have their answer. After a failure,
   * they may all lead to the same dead machine.
   */
  dropConnections(): void {
    this.#drops += 1;
    this.closeIdleConnections();
  }

  closeIdleConnections(): void {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }
}

function createAgent(
  url: URL,
  tls: SecureContextOptions,
  proxy: HttpProxy | undefined,
): http.Agent {
  const pool = { keepAlive: true, maxFreeSockets: IDLE_MAX, noDelay: true };
  if (url.protocol === "http:") return new http.Agent(pool);
  const options = { ...tls, ...pool };
  return proxy ? new TunnelAgent(options, proxy, url) : new https.Agent(options);
}
