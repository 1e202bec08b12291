// Single sign-on through a real OIDC provider: at one node, and through nginx, which sends each
// request to another node.

import assert from "node:assert/strict";
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { after, test } from "node:test";
import Provider from "oidc-provider";
import {
  HOST,
  assertAccessible,
  enter,
  freePort,
  open,
  shows,
  startCluster,
  type,
} from "./harness/index.js";
import { startNginx } from "./harness/nginx.js";
import { temporaryDirectory } from "./harness/process.js";
import { generateClusterKey } from "./harness/cluster.js";

/** @type {Record<string, string[]>} */
const GROUPS = { lead: ["staff", "payments"], analyst: ["staff", "reports"], guest: [] };

const home = temporaryDirectory();
const ports = [await freePort(), await freePort(), await freePort()];
const proxyPort = await freePort();
const providerPort = await freePort();
// Another site than the nodes', so that the browser applies its rules for cookies across sites.
const issuer = `http://localhost:${providerPort}`;
const direct = `http://127.0.0.1:${ports[2]}/ui/`;
const proxied = `http://${HOST}:${proxyPort}/tools/locks/ui/`;
const callbacks = [direct, proxied].map((base) => `${base}sign-in-callback`);
const clientSecret = `${randomUUID()}+/~`;

const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
const provider = new Provider(issuer, {
  clients: [
    {
      client_id: "dashboard",
      client_secret: clientSecret,
      redirect_uris: callbacks,
      id_token_signed_response_alg: "PS256",
    },
  ],
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  pkce: { required: () => true },
  claims: { email: ["email"], groups: ["groups"] },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, email: `${sub}@example.com`, groups: GROUPS[sub] }),
  }),
});
// Its sign-in pages import a font from the internet.
provider.use(async (context, next) => {
  await next();
  if (typeof context.body === "string") context.body = context.body.replace(/@import .*?\);/g, "");
});
const listener = provider.listen(providerPort, "127.0.0.1");
after(() => listener.close().closeAllConnections());
await once(listener, "listening");

writeFileSync(`${home}/admin`, randomUUID());
writeFileSync(`${home}/client`, clientSecret);
const cluster = await startCluster(3, {
  ports,
  flags: [
    "--auth=required",
    `--admin-credential-file=${home}/admin`,
    `--cluster-key-file=${generateClusterKey()}`,
    `--oidc-issuer=${issuer}`,
    "--oidc-client-id=dashboard",
    `--oidc-client-secret-file=${home}/client`,
    "--oidc-scopes=email,groups",
    `--oidc-redirect-url=${callbacks}`,
  ],
});
after(cluster.stop);
const nginx = await startNginx(proxyPort, cluster.nodes);
after(() => nginx.stop());

/** @param {string} line */
const admin = (line) => cluster.nodes[0].command(...line.split(" "), `--credential-file=${home}/admin`);
await admin("credential create --role operator --scope payments/ --claim groups=payments");
await admin("credential create --role viewer --scope reports/ --claim groups=reports");
await admin("acquire payments/1 --ttl 1h");
await admin("acquire reports/1 --ttl 1h");

/** @param {import("playwright-core").Page} page @param {string} login */
async function signIn(page, login) {
  await page.getByRole("link", { name: "single sign-on" }).click();
  await page.locator("[name=login]").fill(login);
  await page.locator("[name=password]").fill("any");
  await page.getByRole("button", { name: "Sign-in" }).click();
  await page.getByRole("button", { name: "Continue" }).click();
}

const allow = /favicon\.ico/;

test("an operator of one team returns to its lock, forces it, and is named in the audit", async (t) => {
  const page = await open(t, `${proxied}lock?resource=payments/1`, { allow });
  await assertAccessible(page);
  await signIn(page, "lead");
  await page.getByRole("link", { name: "Force release" }).click();
  await type(page.getByLabel("Reason"), "it hangs");
  await enter(page.getByRole("button", { name: "Force release" }));
  await page.goto(`${proxied}audit`);
  const record = page.getByRole("row").filter({ hasText: "it hangs" });
  assert.match(await record.innerText(), /sso:lead@example\.com/);
  await page.goto(`${proxied}access`);
  await shows(page, "groups=payments");
  await page.goto(`${proxied}lock?resource=reports/1`);
  await shows(page, "needs a scope with");
});

test("a viewer of another team sees only its own locks, without JavaScript", async (t) => {
  const page = await open(t, `${direct}locks`, { allow, js: false });
  await signIn(page, "analyst");
  await shows(page, "reports/1");
  assert.doesNotMatch(await page.innerText("body"), /payments\/|Audit|Force release/);
  assert.equal((await page.goto(`${direct}force-release?resource=reports/1`))?.status(), 403);
});

test("a person in no group is told the cause and the cure", async (t) => {
  const page = await open(t, direct, { allow });
  await signIn(page, "guest");
  await shows(page, "no claim rule matches");
  await shows(page, "credential create --issuer sso");
});
