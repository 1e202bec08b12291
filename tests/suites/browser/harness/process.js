// Processes, ports and directories that do not outlive the test.

import { execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { delimiter, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { fileURLToPath } from "node:url";

export const ROOT = fileURLToPath(new URL("../../../..", import.meta.url));
/** The bound of every wait. It is generous, since no test asserts a time. */
export const TIMEOUT_MS = 45_000;

const scratch = mkdtempSync(join(tmpdir(), "leasehold-browser-"));
/** @type {import("node:child_process").ChildProcess[]} */
const children = [];

export function killChildren() {
  for (const child of children) child.kill("SIGKILL");
}

process.on("exit", () => {
  killChildren();
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
});
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

export const temporaryDirectory = () => mkdtempSync(join(scratch, "dir-"));

/** @param {string} name */
export function findProgram(name) {
  const directories = [...(process.env.PATH ?? "").split(delimiter), "/usr/sbin"];
  const found = directories.map((directory) => join(directory, name)).find(existsSync);
  if (!found) throw new Error(`${name} is not on PATH: tests/run installs it`);
  return found;
}

/** @param {string} program @param {string[]} args @param {NodeJS.ProcessEnv} [env] */
export function startProcess(program, args, env) {
  const child = spawn(program, args, { env, stdio: ["ignore", "ignore", "pipe"] });
  const exited = once(child, "exit");
  children.push(child);
  let log = "";
  child.stderr.on("data", (text) => (log = (log + text).slice(-4000)));
  return {
    /** @param {NodeJS.Signals} signal */
    signal: (signal) => child.kill(signal),
    /** @param {NodeJS.Signals} signal */
    async stop(signal = "SIGKILL") {
      child.kill(signal);
      await exited;
    },
    /** Waits until `url` answers with success. @param {string} url */
    async serves(url) {
      await until(`${url} answers`, async () => {
        if (child.exitCode !== null) throw new Error(`${program} has ended:\n${log}`);
        return (await fetch(url).catch(() => null))?.ok;
      });
    },
  };
}

/** Keeps other tests off a port until this process ends. @param {number} port */
async function reserve(port) {
  const reservation = createServer().listen(`\0leasehold-test-port-${port}`).unref();
  return Boolean(await once(reservation, "listening").catch(() => null));
}

/** Stays below the ports of outgoing connections, so that a node can restart on its port. */
export function freePort() {
  return until("a port is free", async () => {
    const port = randomInt(20_000, 32_000);
    if (!(await reserve(port))) return null;
    const server = createServer().listen(port, "127.0.0.1");
    if (!(await once(server, "listening").catch(() => null))) return null;
    await once(server.close(), "close");
    return port;
  });
}

/**
 * Returns the first truthy result of `probe`.
 * @template T
 * @param {string} what
 * @param {() => T | Promise<T>} probe
 * @returns {Promise<NonNullable<T>>}
 */
export async function until(what, probe) {
  for (const end = performance.now() + TIMEOUT_MS; performance.now() < end; await sleep(100)) {
    const result = await probe();
    if (result) return result;
  }
  throw new Error(`gave up waiting until ${what}`);
}

/** The environment of a node whose syncs a test can delay. */
export function slowSyncs() {
  const tools = temporaryDirectory();
  const [library, delay] = [join(tools, "slow_sync.so"), join(tools, "delay")];
  const source = join(ROOT, "tests/support/harness/src/slow_sync.c");
  execFileSync("cc", ["-shared", "-fPIC", "-o", library, source, "-ldl"]);
  return {
    env: { ...process.env, LD_PRELOAD: library, SLOW_SYNC_FILE: delay },
    /** @param {number} ms */
    delaySyncs: (ms) => writeFileSync(delay, String(ms)),
  };
}
