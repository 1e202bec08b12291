// Forms that compile with release 0.4.0. The test is that they still do: nothing runs them.

import { mock } from "node:test";
import { Client, type Guard, type LockOptions } from "../src/index.js";

declare const client: Client;
declare const guard: Guard;

type Locks = Pick<Client, "request" | "runIfFree" | "acquire">;

export const stub: Locks = {
  request: async (_resource, _options, task) => task(guard),
  async runIfFree(_resource, options, task) {
    await task(guard);
    return options.atLeastMs > 0;
  },
  acquire: async (resource, options) => ({
    ...guard,
    resource,
    state: "held",
    remainingMs: options?.ttlMs ?? 0,
  }),
};

export const promisingStub: Partial<Client> = {
  request: (resource, _options, task) => Promise.resolve(task({ ...guard, resource })),
  runIfFree: async () => false,
  acquire: () => Promise.resolve({ ...guard, state: "lost" }),
};

export const constructingStub: Client["acquire"] = () => new Promise((resolve) => resolve(guard));

export const prefixing: Locks = {
  request: (resource, options, task) => client.request(`a/${resource}`, options, task),
  runIfFree: (resource, options, task) => client.runIfFree(resource, options, (it) => task(it)),
  acquire: (resource, options) => client.acquire(`a/${resource}`, { ttlMs: 1, ...options }),
};

export const forwarding: Locks = {
  request: (...args) => client.request(...args),
  runIfFree: (...args) => client.runIfFree(...args),
  acquire: (...args) => client.acquire(...args),
};

export function patch(): void {
  client.request = async (_resource, _options, task) => task(guard);
  client.acquire = mock.fn(async () => guard);
  mock.method(client, "request").mock.mockImplementation(async (_r, _o, task) => task(guard));
}

export async function reuseVariables(): Promise<Guard[]> {
  let held = await client.acquire("pool", { permits: 2 });
  await held.release();
  held = await client.acquire("plain");
  let pending = client.acquire("pool", { permits: 2 });
  await pending;
  pending = client.acquire("plain", { waitMs: 1 });
  const all = [await client.acquire("pool", { permits: 2 })];
  all.push(await client.acquire("plain"));
  let plain = await client.acquire("plain");
  await plain.release();
  plain = guard;
  return [held, await pending, plain, ...all];
}

export async function inferResults(): Promise<number[]> {
  const { token } = await client.acquire("a");
  const [first] = await Promise.all([client.acquire("b"), client.acquire("c")]);
  const optional: Guard | undefined = await client.acquire("d").catch(() => undefined);
  const explicit = await client.request<number>("e", {}, (it) => it.token);
  return [token, first.token, optional?.token ?? 0, explicit];
}

export const result: Awaited<ReturnType<Client["acquire"]>> = guard;
export const parameters: Parameters<Client["request"]> = ["a", {}, (it) => it.token];
export const bound: (resource: string) => Promise<Guard> = client.acquire.bind(client);

export class Overriding extends Client {
  override acquire(...args: Parameters<Client["acquire"]>) {
    return super.acquire(...args);
  }

  override async request<T>(_r: string, _o: LockOptions, task: (it: Guard) => T | Promise<T>) {
    return task(guard);
  }
}
