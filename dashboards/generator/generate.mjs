// Generates the Grafana dashboards from their definitions in boards/, as one JSON file each:
//
// `node dashboards/generator/generate.mjs [DIRECTORY]`
//
// The default directory is dashboards/grafana. Its files are checked in, so run this after every
// change to the generator.

import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import admission from "./boards/admission.mjs";
import fencing from "./boards/fencing.mjs";
import locks from "./boards/locks.mjs";
import node from "./boards/node.mjs";
import overview from "./boards/overview.mjs";
import policies from "./boards/policies.mjs";
import raft from "./boards/raft.mjs";

const directory = process.argv[2] ?? fileURLToPath(new URL("../grafana", import.meta.url));
const boards = { overview, locks, fencing, admission, policies, raft, node };
for (const [name, board] of Object.entries(boards)) {
  writeFileSync(join(directory, `${name}.json`), `${JSON.stringify(board, null, 2)}\n`);
}
