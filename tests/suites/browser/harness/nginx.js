// nginx in front of nodes, which it asks in turn, below the prefix /tools/locks/.

import { writeFileSync } from "node:fs";
import { findProgram, startProcess, temporaryDirectory } from "./process.js";

/** @param {number} port @param {{url: string}[]} nodes */
export async function startNginx(port, nodes) {
  const home = temporaryDirectory();
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
  writeFileSync(
    `${home}/nginx.conf`,
    `daemon off; master_process off; pid nginx.pid; events {}
    http {
      access_log off;
      ${temporary.map((name) => `${name}_temp_path ${name};`).join(" ")}
      upstream nodes { ${nodes.map(({ url }) => `server ${new URL(url).host};`).join(" ")} }
      server {
        listen 127.0.0.1:${port};
        location / { return 410; }
        location /tools/locks/ {
          proxy_pass http://nodes/;
          proxy_http_version 1.1;
          proxy_set_header Host $http_host;
        }
      }
    }`,
  );
  const nginx = startProcess(findProgram("nginx"), ["-p", home, "-c", "nginx.conf", "-e", "stderr"]);
  await nginx.serves(`http://127.0.0.1:${port}/tools/locks/readyz`);
  return nginx;
}
