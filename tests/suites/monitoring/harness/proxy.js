// A real fence proxy in front of storage that accepts everything.

import { once } from "node:events";
import { createServer } from "node:http";
import { BINARY, startCluster } from "../../browser/harness/cluster.js";
import { freePort, startProcess, temporaryDirectory } from "../../browser/harness/process.js";

export async function startProxy() {
  // It has a node of its own, so that its lock is no part of the drills.
  const cluster = await startCluster(1);
  const [node] = cluster.nodes;
  const storagePort = await freePort();
  const storage = createServer((_, response) => response.end()).unref();
  await once(storage.listen(storagePort, "127.0.0.1"), "listening");
  const address = `127.0.0.1:${await freePort()}`;
  const ops = `127.0.0.1:${await freePort()}`;
  const proxy = startProcess(BINARY, [
    "fence-proxy",
    `--server=${node.url}`,
    `--upstream=http://127.0.0.1:${storagePort}`,
    `--listen=${address}`,
    `--ops-listen=${ops}`,
    `--data-dir=${temporaryDirectory()}`,
  ]);
  await proxy.serves(`http://${ops}/readyz`);

  /** Returns the status. @param {{resource: string, token: number}} grant */
  async function write({ resource, token }) {
    const headers = { "fencing-resource": resource, "fencing-token": String(token) };
    return (await fetch(`http://${address}/${resource}`, { method: "PUT", headers })).status;
  }
  return { node, ops, write, stop: () => Promise.all([proxy.stop(), cluster.stop()]) };
}
