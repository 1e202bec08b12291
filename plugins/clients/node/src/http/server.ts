// The connections to one server.

import http from "node:http";
import https from "node:https";
import type { SecureContextOptions } from "node:tls";
import { urlToHttpOptions } from "node:url";
import { Addresses } from "./addresses.js";
import { Exchange, type HttpRequest } from "./exchange.js";
import type { HttpProxy } from "./settings.js";
import { type DialOptions, TunnelAgent } from "./tunnel.js";

/** Only idle connections are limited, so that waiters cannot take the last one from a renewal. */
const IDLE_MAX = 64;

export class Server {
  readonly url: string;
  readonly #agent: http.Agent;
  readonly #peer: http.RequestOptions;
  readonly #pathPrefix: string;
  readonly #proxyHeaders: http.OutgoingHttpHeaders | undefined;
  readonly #customHeaders: http.OutgoingHttpHeaders;
  readonly #addresses = new Addresses();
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

  /** Closes the idle connections now, and those in use when they have their answer. */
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
