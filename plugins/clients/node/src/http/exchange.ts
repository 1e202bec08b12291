// An exchange is one HTTP request and its response, within a timeout.
//
// Nothing is retried here. The exchange sorts each failure into a `FailureKind`, from which the
// transport decides on a retry. Its timeout allows for an acquire's wait for a lock, and for a
// blocked event loop. A renewal can also ask to stay open after its timeout. It is then overdue:
// the timeout is reported, and a late response is still delivered.

import http from "node:http";
import https from "node:https";
import type { Socket } from "node:net";
import { TLSSocket } from "node:tls";
import { steadyNow } from "../clock.js";
import { messageOf } from "../errors.js";
import { type Lifetime, startIoTimeout } from "../timers.js";
import type { Addresses } from "./addresses.js";
import { AttemptFailure, type FailureKind } from "./failure.js";
import type { DialOptions } from "./tunnel.js";

/** The longest response body, in characters. A full batch of refusals is far shorter. */
const ANSWER_MAX = 4 * 1024 * 1024;
/** How OpenSSL words the alerts of a server that refuses the client's certificate. */
const CERTIFICATE_ALERT = /alert (\w+ )?certificate|alert unknown ca/;
/** How the versions of OpenSSL word a reply to the TLS handshake that is not TLS. */
const NOT_TLS = /wrong version number|packet length too long|record layer failure/;

export interface HttpRequest extends Lifetime {
  readonly path: string;
  readonly headers?: http.OutgoingHttpHeaders;
  /** A request without a body is a GET. */
  readonly body?: string;
  /** How long the request may wait for a lock. The timeout begins only after this time. */
  readonly waitMs: number;
  readonly timeoutMs: number;
  /** If set, the request does not wait for DNS if an address is already known. */
  readonly isUrgent: boolean;
  readonly signal?: AbortSignal;
  /** Called once the connection is open. From then on, the server may have the request. */
  readonly onSend?: () => void;
}

export interface HttpResponse {
  readonly status: number;
  readonly headers: http.IncomingHttpHeaders;
  readonly text: string;
}

export class Exchange {
  readonly #result = Promise.withResolvers<HttpResponse>();
  /** Rejects with an AttemptFailure, or with the reason of the signal. */
  readonly response = this.#result.promise;
  readonly #request: HttpRequest;
  readonly #addresses: Addresses;
  readonly #outgoing: http.ClientRequest;
  readonly #began = steadyNow();
  readonly #onAbort = () => this.fail(this.#request.signal?.reason);
  #state: "connecting" | "sent" | "done" = "connecting";
  #address: string | undefined;
  #tunnel: http.ClientRequest | undefined;
  #onOverdue: ((timeout: AttemptFailure) => void) | undefined;
  #isOverdue = false;
  #stopTimeout: () => void;

  constructor(request: HttpRequest, options: DialOptions, addresses: Addresses) {
    this.#request = request;
    this.#addresses = addresses;
    this.#address = addresses.first;
    options.onTunnel = (connect) => {
      this.#tunnel = connect;
    };
    this.#outgoing = (options.agent instanceof https.Agent ? https : http).request(options);
    this.#outgoing.on("socket", (socket) => this.#awaitConnection(socket));
    this.#outgoing.on("response", (incoming) => this.#read(incoming));
    this.#outgoing.on("error", (error) => this.#onError(error));
    this.#outgoing.end(request.body);
    this.#stopTimeout = this.#startTimeout(0);
    request.signal?.addEventListener("abort", this.#onAbort);
  }

  get isConnecting(): boolean {
    return this.#state === "connecting";
  }

  get isOverdue(): boolean {
    return this.#isOverdue;
  }

  /**
   * Makes the timeout call `onOverdue` instead of failing the exchange. The exchange then stays
   * open, but does not keep the process alive.
   */
  outlastTimeout(onOverdue: (timeout: AttemptFailure) => void): void {
    this.#onOverdue = onOverdue;
  }

  fail(error: unknown): void {
    if (this.#state === "done") return;
    this.#finish();
    this.#tunnel?.destroy();
    this.#outgoing.destroy();
    this.#result.reject(error);
  }

  /** Makes the next connection prefer another address of the server's name. */
  avoidAddress(): void {
    this.#addresses.tryLast(this.#address ?? this.#addresses.first);
  }

  closeConnection(): void {
    this.#outgoing.socket?.destroy();
  }

  #awaitConnection(socket: Socket): void {
    if (this.#outgoing.reusedSocket) {
      this.#onConnected(socket);
      return;
    }
    socket.once(socket instanceof TLSSocket ? "secureConnect" : "connect", () => {
      this.#addresses.tryFirst(socket.remoteAddress);
      this.#onConnected(socket);
    });
  }

  #onConnected(socket: Socket): void {
    if (this.#state === "done") return;
    this.#state = "sent";
    this.#address = socket.remoteAddress;
    // The agent refs the socket again when it reuses it for another request.
    if (this.#request.isBackground) socket.unref();
    this.#request.onSend?.();
    // The wait is added to the timeout only now. So a server that does not even accept the
    // connection fails after the plain timeout.
    const waitLeftMs = this.#began + this.#request.waitMs - steadyNow();
    if (waitLeftMs > 0) {
      this.#stopTimeout();
      this.#stopTimeout = this.#startTimeout(waitLeftMs);
    }
  }

  #startTimeout(delayMs: number): () => void {
    const expire = () => {
      const missing = this.#state === "sent" ? "answer from the server" : "connection";
      const elapsedMs = Math.round(steadyNow() - this.#began);
      this.#timeOut(new AttemptFailure("timeout", `no ${missing} within ${elapsedMs} ms`));
    };
    return startIoTimeout(delayMs, this.#request.timeoutMs, expire, this.#request);
  }

  #timeOut(timeout: AttemptFailure): void {
    if (!this.#onOverdue) {
      this.fail(timeout);
      return;
    }
    this.#isOverdue = true;
    this.#outgoing.socket?.unref();
    this.#onOverdue(timeout);
  }

  #read(incoming: http.IncomingMessage): void {
    let text = "";
    incoming.setEncoding("utf8");
    incoming.on("error", (error) => this.#onError(error));
    incoming.on("data", (chunk: string) => {
      text += chunk;
      if (text.length > ANSWER_MAX) {
        this.fail(new AttemptFailure("transient", "the answer exceeds the client's size limit"));
      }
    });
    incoming.on("end", () => {
      this.#finish();
      this.#result.resolve({ status: incoming.statusCode ?? 0, headers: incoming.headers, text });
    });
  }

  #onError(cause: Error): void {
    if (cause instanceof AttemptFailure) {
      this.fail(cause);
    } else if (this.#state === "connecting" && NOT_TLS.test(cause.message)) {
      const message = "the server does not speak TLS on this port: use http://, not https://";
      this.fail(new AttemptFailure("lasting", message, { cause }));
    } else {
      this.fail(new AttemptFailure(this.#kindOf(cause), messageOf(cause), { cause }));
    }
  }

  #kindOf({ code, message }: NodeJS.ErrnoException): FailureKind {
    const { socket, reusedSocket } = this.#outgoing;
    const isUnverified = socket instanceof TLSSocket && Boolean(socket.authorizationError);
    if (isUnverified && this.#state === "connecting") return "lasting";
    if (CERTIFICATE_ALERT.test(message)) return "lasting";
    return reusedSocket && (code === "ECONNRESET" || code === "EPIPE") ? "stale" : "transient";
  }

  #finish(): void {
    this.#state = "done";
    this.#stopTimeout();
    this.#request.signal?.removeEventListener("abort", this.#onAbort);
  }
}
