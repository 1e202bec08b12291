// `leasehold demo`, which removes its nodes and files when this process ends.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { BINARY } from "./cluster.js";

/** Returns when the story is told, with the links that the demo has printed. */
export async function playDemo() {
  const args = ["demo", "--listen=127.0.0.1:0"];
  const child = spawn(BINARY, args, { stdio: ["ignore", "pipe", "inherit"] });
  const exited = once(child, "exit");
  const stop = async () => {
    child.kill("SIGTERM");
    await exited;
  };
  /** @type {string[]} */
  const links = [];
  for await (const line of createInterface({ input: child.stdout })) {
    links.push(...(line.match(/http:\/\/\S+/g) ?? []));
    if (line.endsWith("/ui/cluster")) return { links, stop };
  }
  throw new Error("the demo has ended before its story did");
}
