// The Grafana files: generated, well typed and ready to provision.

import assert from "node:assert/strict";
import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { ROOT, temporaryDirectory } from "../browser/harness/process.js";
import { dashboards, read, readYaml, rules, selectorsIn } from "./harness/shipped.js";

test("the dashboards are what the generator writes", () => {
  const [generator, directory] = ["dashboards/generator/generate.mjs", temporaryDirectory()];
  execFileSync(process.execPath, [join(ROOT, generator), directory]);
  assert.deepEqual(
    readdirSync(directory),
    dashboards.map(({ name }) => `${name}.json`),
  );
  for (const { name, text } of dashboards) {
    const written = readFileSync(join(directory, `${name}.json`), "utf8");
    assert(text === written, `${name}.json is out of date: run node ${generator}`);
  }
});

/** Checks each text as a literal, in which an unknown key is an error too. @param {string[]} texts */
function typeErrors(texts) {
  const directory = temporaryDirectory();
  const types = JSON.stringify(join(ROOT, "tests/suites/monitoring/grafana.js"));
  const files = texts.map((text, index) => {
    const file = `${index}.mts`;
    const source = `export const board: import(${types}).Dashboard = ${text}`;
    writeFileSync(join(directory, file), source);
    return file;
  });
  const options = ["--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext"];
  const tsc = join(ROOT, "tests/node_modules/.bin/tsc");
  const { status, stdout, stderr } = spawnSync(tsc, [...options, "--pretty", "false", ...files], {
    cwd: directory,
    encoding: "utf8",
  });
  // An error starts with the name of its file, and its further lines are indented.
  const errors = stdout.match(/^\S.*(\n .*)*/gm) ?? [];
  const byFile = files.map((file) => errors.filter((error) => error.startsWith(`${file}(`)));
  assert.equal(byFile.flat().length, errors.length, stdout);
  assert.equal(status === 0, errors.length === 0, `tsc ended with ${status}: ${stderr}`);
  return byFile;
}

test("the dashboards fit Grafana's types", () => {
  assert.deepEqual(typeErrors(dashboards.map(({ text }) => text)).flat(), []);
});

test("the types reject a misspelt key or value at each depth", () => {
  const { text } = dashboards.find(({ name }) => name === "overview") ?? assert.fail();
  const words =
    "graphTooltip gridPos noValue fillOpacity dashed cellHeight wideLayout basic bottom label".split(
      " ",
    );
  const errors = typeErrors(words.map((word) => text.replace(`"${word}"`, `"${word}x"`)));
  for (const [index, word] of words.entries())
    assert.match(errors[index].join(), RegExp(`${word}x`));
});

for (const { name, board, panels, text } of dashboards) {
  test(`${name} works with any data source and cluster`, () => {
    assert.equal(board.uid, `leasehold-${name}`);
    const used = [...text.matchAll(/\$\{?([a-z]+)/g)].map((match) => match[1]);
    assert.deepEqual(new Set(used), new Set(board.templating.list.map(({ name }) => name)));
    for (const { expr, datasource } of [
      ...panels.flatMap(({ targets }) => targets),
      ...board.annotations.list,
    ]) {
      assert.equal(datasource.uid, "${datasource}");
      for (const selector of selectorsIn(expr)) {
        if (selector.startsWith("leasehold_fence_proxy_")) assert.match(selector, /job=~"\$proxy"/);
        else assert.match(selector, /job="\$job(-resources)?", namespace="\$namespace"/);
      }
      assert.doesNotMatch(expr, /(rate|increase|changes)\([^)]*\[\d/, `fixed window: ${expr}`);
      // A new series has counted from zero, so its raw value is its increase.
      const ofOld = expr.replace(/\((\w+\{[^}]*\}) unless \1 offset [^)]+\)/g, "");
      assert.doesNotMatch(ofOld, /_(total|bucket|sum|count)\{[^}]*\}(?!\[)/, `raw counter: ${expr}`);
    }
  });

  test(`the panels of ${name} are explained and fit the grid`, () => {
    assert.equal(new Set(panels.map(({ title }) => title)).size, panels.length);
    for (const { title, description, gridPos } of panels) {
      assert(description && Number.isInteger(gridPos?.w), title);
    }
  });
}

test("a panel has the threshold of its alert", () => {
  const panels = dashboards.flatMap(({ panels }) => panels);
  for (const [title, rule] of Object.entries({
    "Acquire P99": "job:leasehold_acquires_slow:increase5m",
    "Acquire without its wait": "job:leasehold_acquires_slow:increase5m",
    "Limits used": "LeaseholdBoundNear",
    "Disk free": "LeaseholdDiskLow",
    "Entries not replicated": "LeaseholdMemberLagging",
    "Fsync P99": "instance:leasehold_fsyncs_slow:increase5m",
    "Oldest waiter": "LeaseholdOldWaiter",
  })) {
    const { expr } = rules.find((one) => (one.alert ?? one.record) === rule) ?? assert.fail(rule);
    const threshold = Number(expr.match(/(?:le="|[<>]=? )([\d.]+)/)?.[1]);
    const drawn = panels
      .filter((panel) => panel.title === title)
      .map(({ fieldConfig }) => fieldConfig.defaults.thresholds?.steps[1]?.value);
    assert.deepEqual([...new Set(drawn)], [threshold], title);
  }
});

test("provisioning agrees with the scrape interval and the manual", () => {
  const [source] = readYaml("provisioning/datasources/leasehold.yml").datasources;
  assert.equal(
    source.jsonData.timeInterval,
    readYaml("prometheus/prometheus.yml").global.scrape_interval,
  );
  const [{ options }] = readYaml("provisioning/dashboards/leasehold.yml").providers;
  assert(read("docs/monitoring.md").includes(options.path), options.path);
});
