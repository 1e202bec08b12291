// Three nodes under load, watched by Prometheus.

import { startCluster } from "../../browser/harness/cluster.js";
import { until } from "../../browser/harness/process.js";
import { mountDisk } from "./disk.js";
import { startLoad } from "./load.js";
import { startPrometheus } from "./prometheus.js";
import { startProxy } from "./proxy.js";

/** @import { Node } from "../../browser/harness/cluster.js" */

/** @param {Node} node */
export const instance = (node) => new URL(node.url).host;

/** @param {string[]} flags */
export async function startStage(flags = []) {
  // The machine's own disk may be slow or full enough for an alert.
  const disks = [mountDisk(), mountDisk(), mountDisk()];
  const cluster = await startCluster(3, { flags, hosts: disks });
  const proxy = await startProxy();
  const prometheus = await startPrometheus(cluster.nodes.map(instance), proxy.ops);
  // Prometheus takes 5 s to find its targets, which is longer than the shortened `for`.
  await until("all are scraped", () =>
    prometheus.finds(
      'count(leasehold_leading) == 3 unless on () ALERTS{alertname="LeaseholdNotMonitored"}',
    ),
  );
  const started = Date.now();
  const stopLoad = await startLoad(cluster.nodes);
  const stop = () => Promise.all([stopLoad(), cluster.stop(), prometheus.stop(), proxy.stop()]);
  return { cluster, disks, prometheus, proxy, started, stopLoad, stop };
}
