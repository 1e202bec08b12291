// A real Prometheus with the shipped files. Only targets, intervals and `for` differ.

import assert from "node:assert/strict";
import { renameSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { parse, stringify } from "yaml";
import {
  findProgram,
  freePort,
  startProcess,
  temporaryDirectory,
} from "../../browser/harness/process.js";
import { fillIn, read, readYaml } from "./shipped.js";

/** The optional job for single resources, as the manual prints it. */
function resourcesJob() {
  const blocks = [...read("docs/monitoring.md").matchAll(/```yaml\n(.*?)```/gs)];
  const block = blocks.find(([text]) => text.includes("/v1/metrics/resources"));
  assert(block, "docs/monitoring.md shows no job for single resources");
  return parse(block[1])[0];
}

/** @param {string[]} targets @param {string} proxy The address of a fence proxy's metrics. */
export async function startPrometheus(targets, proxy) {
  const directory = temporaryDirectory();
  /** Atomic, since Prometheus watches the targets. @param {string} file @param {object} content */
  const write = (file, content) => {
    writeFileSync(join(directory, "next"), stringify(content));
    renameSync(join(directory, "next"), join(directory, file));
  };
  const config = readYaml("prometheus/prometheus.yml");
  Object.assign(config.global, { scrape_interval: "1s", evaluation_interval: "1s" });
  config.scrape_configs.push({ ...resourcesJob(), scrape_interval: "2s" });
  for (const job of config.scrape_configs) {
    delete job.static_configs;
    job.file_sd_configs = [{ files: ["targets.yml"] }];
  }
  config.scrape_configs.push({ job_name: "fence-proxy", static_configs: [{ targets: [proxy] }] });
  write("prometheus.yml", config);
  write("targets.yml", [{ targets }]);
  for (const file of config.rule_files) {
    const content = readYaml(`prometheus/${file}`);
    for (const group of content.groups) for (const rule of group.rules) rule.for &&= "3s";
    write(file, content);
  }

  const address = `127.0.0.1:${await freePort()}`;
  const server = startProcess(findProgram("prometheus"), [
    `--config.file=${join(directory, "prometheus.yml")}`,
    `--storage.tsdb.path=${join(directory, "data")}`,
    `--web.listen-address=${address}`,
  ]);
  await server.serves(`http://${address}/-/ready`);

  /** @param {string} path @param {Record<string, string>} parameters */
  async function get(path, parameters = {}) {
    const response = await fetch(
      `http://${address}/api/v1/${path}?${new URLSearchParams(parameters)}`,
    );
    const { error, data } = await response.json();
    assert(response.ok, `${parameters.query}: ${error}`);
    return data;
  }

  /**
   * @param {string} expr
   * @param {number} [since] Asks for each second from this `Date.now()` on.
   * @returns {Promise<{labels: Record<string, string>, values: number[]}[]>}
   */
  async function query(expr, since) {
    const query = fillIn(expr);
    /** @type {{result: {metric: {}, value: string[], values?: string[][]}[]}} */
    const { result } = await (since
      ? get("query_range", {
          query,
          start: `${since / 1000}`,
          end: `${Date.now() / 1000}`,
          step: "1",
        })
      : get("query", { query }));
    return result.map(({ metric, value, values = [value] }) => ({
      labels: metric,
      values: values.map(([, number]) => Number(number)),
    }));
  }

  return {
    get,
    query,
    /** @param {string} expr */
    finds: async (expr) => (await query(expr)).length > 0,
    /**
     * Throws unless all values are numbers and each series has the labels of its legend.
     * @param {import("./shipped.js").Query} shipped @param {number} [since]
     */
    async hasData({ name, expr, labels }, since) {
      const series = await query(expr, since);
      for (const one of series) {
        assert(one.values.every(Number.isFinite), `${name}: ${one.values}`);
        for (const label of labels) assert(label in one.labels, `${name} lacks the label ${label}`);
      }
      return series.length > 0;
    },
    /** The alerts that fire now, or fired since. @param {number} [since] */
    async firing(since) {
      const series = await query('group by (alertname) (ALERTS{alertstate="firing"})', since);
      return series.map(({ labels }) => labels.alertname.replace("Leasehold", ""));
    },
    dropTargets: () => write("targets.yml", []),
    stop: () => server.stop(),
  };
}
