// Runs PromQL on made-up series, without a server.

import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT, findProgram, temporaryDirectory } from "../../browser/harness/process.js";
import { readYaml } from "./shipped.js";

/** @typedef {{expr: string, eval_time: string, exp_samples?: {labels: string, value: number}[]}} Check */
/** @typedef {{name?: string, input_series: {series: string, values: string}[], promql_expr_test: Check[]}} Scenario */

export const FOLDER = join(ROOT, "dashboards/prometheus");

/** @param {string[]} args */
export function promtool(...args) {
  const run = spawnSync(findProgram("promtool"), args, { cwd: FOLDER, encoding: "utf8" });
  assert.equal(run.status, 0, run.stdout + run.stderr);
}

/** @param {Scenario[]} scenarios */
export function runScenarios(scenarios, { withRules = false, interval = "1m" } = {}) {
  const { rule_files, group_eval_order } = readYaml("prometheus/kubernetes.test.yml");
  const rules = {
    rule_files: rule_files.map((/** @type {string} */ file) => join(FOLDER, file)),
    group_eval_order,
  };
  const tests = scenarios.map((scenario) => ({ interval, ...scenario }));
  const file = join(temporaryDirectory(), "test.json");
  writeFileSync(file, JSON.stringify({ ...(withRules && rules), tests }));
  promtool("test", "rules", file);
}
