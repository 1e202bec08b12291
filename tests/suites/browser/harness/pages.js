// Every page of the dashboard, as the scene fills it.

import { BUSY, FAILING } from "./scene.js";

/**
 * Returns URLs by name.
 * @param {import("./cluster.js").Node} node
 * @returns {Promise<Record<string, string>>}
 */
export async function scenePages(node) {
  const [{ token, client_id }] = (await node.get("/v1/lock", { resource: BUSY })).holders;
  const [{ lease_id }] = (await node.get("/v1/leases", { client_id })).items;
  const [policy, binding] = ["required-metadata", "payment-tickets"];
  const { earlier } = await node.get(`/v1/bindings/${binding}`);
  /** @type {Record<string, Record<string, string>>} */
  const queries = {
    search: { q: "ing" },
    zone: {},
    locks: {},
    lock: { resource: BUSY },
    "force-release": { resource: BUSY, token },
    jobs: {},
    "stale-holders": {},
    clients: {},
    client: { client_id },
    leases: {},
    revoke: { lease_id },
    history: {},
    job: { resource: BUSY },
    journal: {},
    performance: {},
    domains: {},
    domain: { domain: "payments" },
    "set-domain": { domain: "payments" },
    "reset-domain": { domain: "payments" },
    policies: {},
    policy: { name: policy },
    upload: {},
    "delete-policy": { name: policy, version: "1" },
    binding: { name: binding },
    bind: { binding },
    rules: {},
    mode: { name: binding, mode: "shadow" },
    rollback: { name: binding, revision: earlier[0].revision },
    unbind: { name: binding },
    test: { binding },
    backtest: { binding },
    cluster: {},
    "add-node": {},
    "promote-node": { id: "3" },
    "remove-node": { id: "3" },
    transfer: {},
    audit: {},
    access: {},
    "create-credential": {},
    "revoke-credential": { id: "cred-1" },
    "sign-in": {},
    "sign-in-sso": {},
    "sign-in-callback": {},
    "sign-out": {},
    api: {},
  };
  return {
    overview: node.ui(),
    ...Object.fromEntries(
      Object.entries(queries).map(([page, query]) => [page, node.ui(page, query)]),
    ),
    "lock-why": node.ui("lock", { resource: BUSY, client_id: "billing-3" }),
    "jobs-one": node.ui("jobs", { resource: FAILING }),
    "history-at": node.ui("history", { resource: BUSY, at: new Date().toISOString() }),
  };
}
