// A setting's value means what the table of all clients says.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { hostname } from "node:os";
import { test, type TestContext } from "node:test";
import { readServers, readTls } from "../src/http/settings.js";
import { Client, type ClientOptions } from "../src/index.js";
import { answer, type Call, MockNode, problem } from "./mock-node.js";

interface Row<Meaning> {
  readonly value: string;
  readonly means?: Meaning;
  readonly refused?: string;
  readonly hidden?: string;
}

interface Table {
  readonly servers: Row<string[]>[];
  readonly no_servers: { values: string[]; default: string };
  readonly credentials: Row<string>[];
  readonly left_out: { values: string[] };
  readonly headers: (Row<string | null> & { name: string; credential?: string; proxy?: string })[];
  readonly reserved_headers: string[];
}

// This file runs from dist/check/test.
const TABLE_URL = new URL("../../../../conformance/settings.json", import.meta.url);
const table = JSON.parse(readFileSync(TABLE_URL, "utf8")) as Table;

function setVariables(t: TestContext, variables: Record<string, string>): void {
  Object.assign(process.env, variables);
  t.after(() => Object.keys(variables).forEach((name) => delete process.env[name]));
}

function serversOf(options: ClientOptions): string[] {
  return readServers(options).map(({ href }) => href.replace(/\/$/, ""));
}

function assertRefused(options: ClientOptions, { value, refused, hidden }: Row<unknown>): void {
  const isAsExpected = ({ message }: Error) =>
    message.toLowerCase().includes(refused!) && !(hidden && message.includes(hidden));
  assert.throws(() => new Client(options), isAsExpected, value);
}

async function acquireWith(node: MockNode, options: ClientOptions): Promise<Call> {
  await new Client({ servers: node.url, ...options }).request("r", {}, () => {});
  return node.seen("acquire-lock").at(-1)!;
}

test("the servers, as an option and as a variable", (t) => {
  for (const row of table.servers) {
    setVariables(t, { LEASEHOLD_SERVER: row.value });
    for (const options of [{ servers: row.value }, { servers: [row.value] }, {}]) {
      if (row.refused) assertRefused(options, row);
      else assert.deepEqual(serversOf(options), row.means);
    }
  }
});

test("no servers are the default in the variable, and refused in the option", (t) => {
  for (const value of table.no_servers.values) {
    setVariables(t, { LEASEHOLD_SERVER: value });
    assert.deepEqual(serversOf({}), [table.no_servers.default]);
    assert.throws(() => new Client({ servers: value }), RangeError);
  }
});

test("the node's advice on a wrong path reaches the caller", async (t) => {
  const node = await MockNode.start(t);
  const notFound = answer(404, problem("not_found", { detail: "remove /v1" }));
  node.next("acquire-lock", notFound);
  const client = new Client({ servers: `${node.url}/v1` });
  await assert.rejects(client.acquire("r"), /remove \/v1/);
  await client.close({ timeoutMs: 60_000 });
});

test("the credential", async (t) => {
  const node = await MockNode.start(t);
  for (const { value, means } of table.credentials) {
    const { request } = await acquireWith(node, { credential: value });
    assert.equal(request.headers.authorization, `Bearer ${means}`);
  }
});

test("a blank setting is left out", async (t) => {
  const node = await MockNode.start(t);
  for (const it of table.left_out.values) {
    const blank = { credential: it, credentialFile: it, caFile: it, proxy: it, clientId: it };
    setVariables(t, {
      LEASEHOLD_CREDENTIAL: it,
      LEASEHOLD_CREDENTIAL_FILE: it,
      LEASEHOLD_SERVER_CA: it,
    });
    const { request, body } = await acquireWith(node, blank);
    assert.equal(request.headers.authorization, undefined);
    assert.equal(body.client_id, `${hostname()}/${process.pid}`);
    // The variables fill in what is left out.
    process.env.LEASEHOLD_CREDENTIAL = "sesame";
    assert.equal((await acquireWith(node, blank)).request.headers.authorization, "Bearer sesame");
    process.env.LEASEHOLD_SERVER_CA = TABLE_URL.pathname;
    assert.ok(readTls(blank).ca);
  }
});

test("the custom headers", async (t) => {
  const node = await MockNode.start(t);
  for (const row of table.headers) {
    const { name, value, credential, proxy } = row;
    const options = { headers: { [name]: value }, credential, proxy };
    if (row.refused) {
      assertRefused(options, row);
    } else {
      const { request } = await acquireWith(node, options);
      assert.equal(request.headers[name.toLowerCase()] ?? null, row.means);
    }
  }
  for (const name of table.reserved_headers) {
    assert.throws(() => new Client({ headers: { [name]: "x" } }), new RegExp(name));
    assert.throws(() => new Client({ headers: { [name]: " " } }), new RegExp(name));
  }
});
