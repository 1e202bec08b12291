// Runs the workers with redis-semaphore.

import { Redis } from "ioredis";
import { Mutex } from "redis-semaphore";
import { serve, WAIT_MS } from "./workers.js";

const [, address] = process.argv.slice(2);
const redis = new Redis(`redis://${address}`);
await serve(async (name, hold) => {
  const mutex = new Mutex(redis, name, { acquireTimeout: WAIT_MS });
  await mutex.acquire();
  await hold();
  await mutex.release();
});
redis.disconnect();
