// TLS connections through a proxy's CONNECT.

import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import type { Duplex } from "node:stream";
import tls from "node:tls";
import { urlToHttpOptions } from "node:url";
import { AttemptFailure, kindOfStatus, ProxyLoginRefused } from "./failure.js";
import type { HttpProxy } from "./settings.js";

/** An agent gets the options of the request that it connects for, but not its `signal`. */
export interface DialOptions extends https.RequestOptions {
  autoSelectFamily?: boolean;
  /** Gets the CONNECT request, in order to end it together with its own. */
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
      agent: new http.Agent({ noDelay: true }),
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
