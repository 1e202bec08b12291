// Installs the tarball from $BUILT into a copy of project/, and runs that against the node $BINARY.

import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import {
  cpSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, before, test } from "node:test";
import { setTimeout } from "node:timers/promises";

const TIMEOUT_MS = 120_000;
const HERE = import.meta.dirname;
assert.ok(
  process.env.BINARY && process.env.BUILT,
  "set BINARY and BUILT, as tests/suites/clients/run does",
);
const BINARY = resolve(process.env.BINARY);
const BUILT = resolve(process.env.BUILT);

const project = mkdtempSync(join(tmpdir(), "node-consumers-"));
const env = { PATH: process.env.PATH, HOME: project, TMPDIR: project };
env.NODE_PATH = join(HERE, "node_modules");
let server;

function run(program, ...args) {
  const done = spawnSync(program, args, {
    cwd: project,
    env,
    encoding: "utf8",
    timeout: TIMEOUT_MS,
  });
  assert.equal(done.status, 0, `${program}: ${done.error ?? ""}\n${done.stdout}${done.stderr}`);
  return done.stdout;
}

function tool(name, ...args) {
  return run(join(HERE, "node_modules/.bin", name), ...args);
}

function compile(...args) {
  const language = ["--strict", "--target", "es2022", "--lib", "es2022", "--skipDefaultLibCheck"];
  const types = ["--types", "node", "--typeRoots", join(HERE, "node_modules/@types")];
  tool("tsc", ...language, ...types, ...args);
}

/** The log goes to a file, because nobody would read a pipe during `run`. */
async function startNode() {
  const log = join(project, "log");
  const output = openSync(log, "a");
  // The gate must not take a busy machine for a slow disk.
  const flags = ["--data-dir", "data", "--listen", "127.0.0.1:0", "--propose-delay-max-ms", "1h"];
  server = spawn(BINARY, ["serve", ...flags], {
    cwd: project,
    env,
    stdio: ["ignore", output, output],
  });
  server.unref();
  const deadline = performance.now() + TIMEOUT_MS;
  while (server.exitCode === null && performance.now() < deadline) {
    const announcement = /^leasehold \S+ listening on (\S+)\n/m.exec(readFileSync(log, "utf8"));
    if (announcement) return announcement[1];
    await setTimeout(50);
  }
  assert.fail(`the node does not listen: ${readFileSync(log, "utf8")}`);
}

before(async () => {
  const tarball = readdirSync(BUILT).find((name) => name.endsWith(".tgz"));
  assert.ok(tarball, `${BUILT} has no tarball`);
  cpSync(join(HERE, "project"), project, { recursive: true });
  writeFileSync(join(project, "package.json"), "{}");
  run("npm", "install", "--offline", "--no-audit", "--no-update-notifier", join(BUILT, tarball));
  env.LEASEHOLD_SERVER = await startNode();
  run(BINARY, "health", "--wait", "1m");
});

after(async () => {
  server?.ref();
  if (server?.kill("SIGKILL")) await once(server, "exit");
  rmSync(project, { recursive: true });
});

test("require and import give the same classes", () => {
  assert.equal(run("node", "mixed.mjs"), "done\n");
});

test("Jest runs the client and the fake, with its timers faked from the start", () => {
  const config = { fakeTimers: { enableGlobally: true }, testTimeout: TIMEOUT_MS };
  const report = tool("jest", "--runInBand", "--json", "--config", JSON.stringify(config));
  assert.ok(JSON.parse(report).numPassedTests > 0);
});

for (const name of ["sinon", "node:test"]) {
  test(`calls, renewals and time-outs work if the client is loaded under the timers of ${name}`, () => {
    assert.equal(run("node", "faked.cjs", name), "done\n");
  });
}

const TYPESCRIPT = [
  { module: "commonjs", resolution: "bundler", source: "commonjs.ts" },
  { module: "node16", resolution: "node16", source: "node16.cts" },
  { module: "nodenext", resolution: "nodenext", source: "nodenext.mts" },
];
for (const { module, resolution, source } of TYPESCRIPT) {
  test(`TypeScript with module ${module}`, () => {
    cpSync(join(project, "typed.ts"), join(project, source));
    compile("--module", module, "--moduleResolution", resolution, source);
    assert.equal(run("node", source.replace(/ts$/, "js")), "done\n");
  });
}

for (const [format, bundle] of Object.entries({ cjs: "bundle.cjs", esm: "bundle.mjs" })) {
  test(`a minified ${format} bundle has one copy of each class, with its name`, () => {
    const flags = ["--bundle", "--minify", "--platform=node", `--format=${format}`];
    tool("esbuild", "mixed.mjs", ...flags, `--outfile=${bundle}`);
    assert.equal(run("node", bundle), "done\n");
  });
}

test("a program that ends right after an abort leaves the queue", async () => {
  run("node", "short.mjs");
  const answer = await fetch(`${env.LEASEHOLD_SERVER}/v1/lock?resource=short`);
  const lock = await answer.json();
  assert.equal(lock.holders.length, 1);
  assert.equal(lock.queue_length, 0);
});
