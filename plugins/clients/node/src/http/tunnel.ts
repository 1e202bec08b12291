// An HTTPS agent that reaches its server through an HTTP proxy. For each connection it asks the
// proxy for a tunnel with CONNECT, and then runs TLS through that tunnel.
//
// The option `proxyEnv` of Node's own agent cannot replace this. It ignores `lookup` for the
// proxy's name, and keeps the connection of an aborted request until the proxy answers.

import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import type { Duplex } from "node:stream";
import tls from "node:tls";
import { urlToHttpOptions } from "node:url";
import { AttemptFailure, kindOfStatus, ProxyLoginRefused } from "./failure.js";
import type { HttpProxy } from "./settings.js";

/** The options of a request, which Node.js passes on to the agent that opens its connection. */
export interface DialOptions extends https.RequestOptions {
  autoSelectFamily?: boolean;
  /**
   * Called with the CONNECT request, so that the sender can destroy it if its own request is
   * aborted. The agent cannot do that itself, because it is not given the request's `signal`.
   */
  onTunnel?: (connect: http.ClientRequest) => void;
}

export class TunnelAgent extends https.Agent {
  readonly #proxy: HttpProxy;
  readonly #target: string;

  constructor(options: https.AgentOptions, proxy: HttpProxy, server: URL) {
    super(options);
    this.#proxy = proxy;
    this.#target = `${server.hostname}:${server.port || 443}`;
  }

  override createConnection(
    options: DialOptions,
    done?: (error: Error | null, socket: Duplex) => void,
  ): undefined {
    this.#openTunnel(options)
      .then((socket) => tls.connect({ ...(options as tls.ConnectionOptions), socket }))
      .then((socket) => done?.(null, socket), done as (error: Error) => void);
  }

  async #openTunnel({ lookup, autoSelectFamily, onTunnel }: DialOptions): Promise<Duplex> {
    const options: DialOptions = {
      ...urlToHttpOptions(this.#proxy.url),
      method: "CONNECT",
      path: this.#target,
      headers: { Host: this.#target, Connection: "keep-alive", ...this.#proxy.headers },
      agent: new http.Agent(),
      lookup,
      autoSelectFamily,
    };
    const connect = http.request(options);
    onTunnel?.(connect);
    const [{ statusCode }, socket] = await once(connect.end(), "connect");
    if (statusCode >= 200 && statusCode < 300) return socket;
    socket.destroy();
    if (statusCode === 407) throw new ProxyLoginRefused();
    const message = `the proxy has answered CONNECT with HTTP ${statusCode}`;
    throw new AttemptFailure(kindOfStatus(statusCode), message);
  }
}
