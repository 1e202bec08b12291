// A private tmpfs that a test can slow and fill. It needs root, or sudo without a password.

import { execFileSync } from "node:child_process";
import { rmSync, statSync, statfsSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ROOT, temporaryDirectory } from "../../browser/harness/process.js";

export const DISK_BYTES = 2 ** 30;

/** @param {string[]} command */
function asRoot(...command) {
  const [program, ...args] = process.getuid?.() === 0 ? command : ["sudo", "-n", ...command];
  execFileSync(program, args);
}

export function mountDisk() {
  const [mount, tools] = [temporaryDirectory(), temporaryDirectory()];
  const [library, delay, filler] = [
    join(tools, "slow_sync.so"),
    join(tools, "delay"),
    join(mount, "filler"),
  ];
  const source = join(ROOT, "tests/harness/src/slow_sync.c");
  execFileSync("cc", ["-shared", "-fPIC", "-o", library, source, "-ldl"]);
  asRoot("mount", "-t", "tmpfs", "-o", `size=${DISK_BYTES},mode=777`, "leasehold-test", mount);
  // Before the temporary directories are removed.
  process.prependListener("exit", () => asRoot("umount", "--lazy", mount));
  return {
    dataDir: join(mount, "data"),
    env: { ...process.env, LD_PRELOAD: library, SLOW_SYNC_FILE: delay },
    /** @param {number} ms */
    delaySyncs: (ms) => writeFileSync(delay, String(ms)),
    /** Takes space until about `leave` bytes are free. @param {number} leave */
    fill(leave) {
      const { bavail, bsize } = statfsSync(mount);
      const taken = statSync(filler, { throwIfNoEntry: false })?.size ?? 0;
      execFileSync("fallocate", [`--length=${Math.ceil(taken + bavail * bsize - leave)}`, filler]);
    },
    clear: () => rmSync(filler, { force: true }),
  };
}
