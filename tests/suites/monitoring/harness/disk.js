// A private tmpfs that a test can slow and fill. It needs root, or sudo without a password.

import { execFileSync } from "node:child_process";
import { rmSync, statSync, statfsSync } from "node:fs";
import { join } from "node:path";
import { slowSyncs, temporaryDirectory } from "../../browser/harness/process.js";

export const DISK_BYTES = 2 ** 30;

/** @param {string[]} command */
function asRoot(...command) {
  const [program, ...args] = process.getuid?.() === 0 ? command : ["sudo", "-n", ...command];
  execFileSync(program, args);
}

export function mountDisk() {
  const mount = temporaryDirectory();
  const filler = join(mount, "filler");
  asRoot("mount", "-t", "tmpfs", "-o", `size=${DISK_BYTES},mode=777`, "leasehold-test", mount);
  // Before the temporary directories are removed.
  process.prependListener("exit", () => asRoot("umount", "--lazy", mount));
  return {
    dataDir: join(mount, "data"),
    ...slowSyncs(),
    /** Takes space until about `leave` bytes are free. @param {number} leave */
    fill(leave) {
      const { bavail, bsize } = statfsSync(mount);
      const taken = statSync(filler, { throwIfNoEntry: false })?.size ?? 0;
      execFileSync("fallocate", [`--length=${Math.ceil(taken + bavail * bsize - leave)}`, filler]);
    },
    clear: () => rmSync(filler, { force: true }),
  };
}
