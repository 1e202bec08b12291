// Real nodes on loopback, with their API and commands.

import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { randomUUID } from "node:crypto";
import { existsSync } from "node:fs";
import { request } from "node:http";
import { join } from "node:path";
import { promisify } from "node:util";
import { ROOT, freePort, startProcess, temporaryDirectory, until } from "./process.js";

export const BINARY = process.env.LEASEHOLD_BIN ?? join(ROOT, "target/debug/leasehold");
export const FULL = Boolean(process.env.LEASEHOLD_FULL);
// A node would warn that these are no settings.
for (const name of ["BIN", "NEXT_BIN", "FULL"]) delete process.env[`LEASEHOLD_${name}`];

/** The file of a policy that `plugins/build` has made. @param {string} name */
export const guest = (name) => join(ROOT, "target/policies", `${name}.wasm`);

/** Returns its file. */
export function generateClusterKey() {
  const file = join(temporaryDirectory(), "key");
  execFileSync(BINARY, ["generate", "cluster-key", file], { stdio: "ignore" });
  return file;
}

/** @typedef {{dataDir?: string, env?: NodeJS.ProcessEnv}} Host */

export class Node {
  /** @param {number} id @param {number} port @param {string[]} flags @param {Host} host */
  constructor(id, port, flags, { dataDir = temporaryDirectory(), env } = {}) {
    assert(existsSync(BINARY), `${BINARY} is missing: run cargo build, or set LEASEHOLD_BIN`);
    this.id = id;
    this.url = `http://127.0.0.1:${port}`;
    this.args = ["serve", `--node-id=${id}`, `--listen=127.0.0.1:${port}`, ...flags];
    this.args.push(`--data-dir=${dataDir}`);
    this.env = env;
    this.process = startProcess(BINARY, this.args, this.env);
  }

  ready() {
    return this.process.serves(`${this.url}/readyz`);
  }

  kill() {
    return this.process.stop();
  }

  /** Stops the node in order, so that it hands over and saves its journal. */
  shutDown() {
    return this.process.stop("SIGTERM");
  }

  /** Starts the node again on its data and port. It may have no leader yet. */
  async restart() {
    await this.kill();
    this.process = startProcess(BINARY, this.args, this.env);
    await this.process.serves(`${this.url}/livez`);
  }

  /** The URL of a dashboard page. @param {Record<string, string>} query */
  ui(page = "", query = {}) {
    const search = String(new URLSearchParams(query));
    return `${this.url}/ui/${page}${search && "?"}${search}`;
  }

  /**
   * @param {string} method @param {string} path @param {object} [body]
   * @returns {Promise<{status: number, body: any}>}
   */
  async call(method, path, body) {
    const headers = { "content-type": "application/json" };
    const response = await fetch(this.url + path, { method, headers, body: JSON.stringify(body) });
    return { status: response.status, body: await response.json() };
  }

  /** @param {string} path @param {Record<string, string>} query */
  async get(path, query = {}) {
    return success(await this.call("GET", `${path}?${new URLSearchParams(query)}`));
  }

  /** @param {string} path @param {object} body */
  async post(path, body) {
    return success(await this.call("POST", path, body));
  }

  /** Takes a lock, by default for an hour. @param {string} resource @param {string} client_id */
  acquire(resource, client_id, fields = {}) {
    const ttl = "lease_id" in fields ? {} : { ttl_ms: 3_600_000 };
    return this.post("/v1/acquire-lock", { resource, client_id, ...ttl, ...fields });
  }

  /** Asks for a lock from five addresses, as five callers do. @param {string} resource */
  async acquireFromMany(resource) {
    for (let host = 2; host < 7; host++) {
      const options = { method: "POST", localAddress: `127.0.0.${host}` };
      await new Promise((resolve, reject) => {
        request(`${this.url}/v1/acquire-lock`, options, (answer) => answer.resume().on("end", resolve))
          .on("error", reject)
          .end(JSON.stringify({ resource, client_id: `caller-${host}`, ttl_ms: 3_600_000 }));
      });
    }
  }

  /** @param {{resource: string, token: number}} grant */
  release({ resource, token }) {
    return this.post("/v1/release-lock", { resource, token });
  }

  /**
   * Makes one run of a job, and returns its grant.
   * @param {string} resource @param {string} client_id
   * @param {object} job The acquire's field. @param {object} end The release's fields.
   */
  async run(resource, client_id, job = {}, end = { outcome: "succeeded" }) {
    const grant = await this.acquire(resource, client_id, { job });
    await this.post("/v1/release-lock", { resource, token: grant.token, ...end });
    return grant;
  }

  /**
   * Queues a waiter, which stays until it gets the lock or the node ends.
   * @param {string} resource @param {string} client_id
   */
  async enqueue(resource, client_id, fields = {}) {
    const wait = { wait_ms: 60_000, keep_place: true, request_id: randomUUID() };
    const request = { resource, client_id, ttl_ms: 60_000, ...wait, ...fields };
    const ask = async () => {
      const answer = await this.call("POST", "/v1/acquire-lock", request).catch(() => null);
      if (answer?.body.code === "wait_timeout") void ask();
    };
    const length = async () => (await this.get("/v1/lock", { resource })).queue_length;
    const before = await length();
    void ask();
    await until(`${client_id} waits`, async () => (await length()) > before);
  }

  /** Runs a `leasehold` command against this node. @param {string[]} args */
  async command(...args) {
    return (await promisify(execFile)(BINARY, [...args, "--server", this.url])).stdout;
  }
}

/** @param {{status: number, body: any}} answer */
function success({ status, body }) {
  assert(status < 300, JSON.stringify(body));
  return body;
}

/** @typedef {Awaited<ReturnType<typeof startCluster>>} Cluster */

/** @param {number} size @param {{flags?: string[], ports?: number[], hosts?: Host[]}} options */
export async function startCluster(size = 1, { flags = [], ports = [], hosts = [] } = {}) {
  const ids = Array.from({ length: size }, (_, index) => index + 1);
  const peers = await Promise.all(ids.map(async (id) => `${id}=127.0.0.1:${await freePort()}`));
  const all = size > 1 ? [`--peers=${peers}`, ...flags] : flags;
  const nodes = await Promise.all(
    ids.map(async (id) => new Node(id, ports[id - 1] ?? (await freePort()), all, hosts[id - 1])),
  );
  const leader = () =>
    until("a node leads", async () => {
      for (const node of nodes) {
        const status = await node.get("/v1/cluster").catch(() => null);
        if (status?.leader === node.id) return node;
      }
      return null;
    });
  const followers = async () => {
    const leading = await leader();
    return nodes.filter((node) => node !== leading);
  };
  const stop = async () => void (await Promise.all(nodes.map((node) => node.kill())));
  try {
    await Promise.all(nodes.map((node) => node.ready()));
  } catch (error) {
    await stop();
    throw error;
  }
  return { nodes, leader, followers, stop };
}
