// Forms that compile with release 0.5.0. The test is that they still do: nothing runs them.

import {
  Client,
  type ClientOptions,
  type Guard,
  type LockOptions,
  type Permit,
  type PermitOptions,
} from "../src/index.js";
import { FakeClient } from "../src/testing.js";

declare const client: Client;
declare function render(permit: Permit): number;
declare function renderOn(place: { slot: number }): number;

interface Gpu extends Permit {
  readonly slot: 0 | 1;
}

const pool: PermitOptions = { permits: 2 };
const job = { ...pool, atLeastMs: 0 };

export async function inferPermits(): Promise<number[]> {
  const permit = await client.acquire("pool", { permits: 2 });
  const { slot } = await client.acquire("pool", pool);
  await client.runIfFree("pool", job, (it) => renderOn(it));
  await client.runIfFree("pool", job, render);
  return [
    slot,
    permit.slot,
    render(permit),
    renderOn(permit),
    await client.acquire("pool", pool).then(render),
    await client.request("pool", pool, (it) => it.slot),
    await client.request("pool", pool, render),
  ];
}

export async function nameTypeArguments(): Promise<number[]> {
  const gpu = await client.acquire<Gpu>("pool", pool);
  await client.runIfFree<Gpu>("pool", job, (it): 0 | 1 => it.slot);
  return [
    gpu.slot satisfies 0 | 1,
    await client.request<number>("pool", pool, (it) => it.slot),
    await client.request<0 | 1, Gpu>("pool", pool, (it) => it.slot),
  ];
}

export async function refuseMistakes(): Promise<void> {
  const plain = await client.acquire("plain");
  // @ts-expect-error Other locks have no slot.
  render(plain);
  // @ts-expect-error Nor do they have one in a task.
  await client.request("plain", {}, (it): number => it.slot);
  // @ts-expect-error This task needs a permit.
  await client.runIfFree("plain", { atLeastMs: 0 }, render);
  // @ts-expect-error A task is a function.
  await client.request("plain", {}, 1);
  // @ts-expect-error There is no such option.
  await client.acquire("pool", { permits: 2, ttl: 1 });
}

export const take: (resource: string, options: PermitOptions) => Promise<Permit> =
  client.acquire.bind(client);

export class Overloading extends Client {
  override acquire(resource: string, options: PermitOptions): Promise<Permit>;
  override acquire(resource: string, options?: LockOptions): Promise<Guard>;
  override acquire(resource: string, options?: LockOptions): Promise<Guard> {
    return super.acquire(resource, options);
  }
}

export const byName: new (name: string) => Client = FakeClient;
export const byOptions: new (options: ClientOptions, shard: number) => Client = FakeClient;
