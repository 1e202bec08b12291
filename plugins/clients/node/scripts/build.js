// Compiles the package: npm run build

import { execSync } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";

function compile(directory, flags) {
  rmSync(directory, { recursive: true, force: true });
  execSync(`tsc -p tsconfig.build.json --outDir ${directory} ${flags}`, { stdio: "inherit" });
}

// Node.js and Jest load the CommonJS build for both `require` and `import`. So each class exists
// only once in a process, and `instanceof` works on the client's errors.
compile("dist/cjs", "--declaration");
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');

// Bundlers take the ES module build for both `require` and `import`, by the export condition
// `module`. With CommonJS alone, a bundle that is an ES module would fail at its first `require` of
// a built-in module. The types need no check here, because the first compilation has checked them.
compile("dist/bundler", "--module es2022 --noCheck");
