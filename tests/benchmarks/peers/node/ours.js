// Runs the workers with Leasehold's client.

import { Client } from "leasehold-client";
import { serve, WAIT_MS } from "./workers.js";

const locks = new Client();
await serve((name, hold) => locks.request(name, { waitMs: WAIT_MS }, hold));
