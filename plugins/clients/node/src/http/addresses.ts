// The last good addresses of one host name, so that slow or failing DNS costs no lock.

import dns, { type LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";
import { sleep } from "../timers.js";

/** Healthy DNS answers in this time, and then no request goes to an outdated address. */
const FRESH_WAIT_MS = 100;

export class Addresses {
  /** In the order in which they are tried. */
  #known: LookupAddress[] = [];
  #refreshing: Promise<void> | undefined;

  get first(): string | undefined {
    return this.#known[0]?.address;
  }

  /** Makes the `lookup` of a connection with `autoSelectFamily`, which tries every address. */
  lookup(isUrgent: boolean): LookupFunction {
    return (host, { hints }, callback) => {
      this.#resolve(host, hints, isUrgent).then(
        () => callback(null, this.#known),
        (error: Error) => callback(error, []),
      );
    };
  }

  tryLast(failed: string | undefined): void {
    const rank = ({ address }: LookupAddress) => Number(address === failed);
    this.#known = this.#known.toSorted((a, b) => rank(a) - rank(b));
  }

  tryFirst(connected: string | undefined): void {
    const rank = ({ address }: LookupAddress) => Number(address !== connected);
    this.#known = this.#known.toSorted((a, b) => rank(a) - rank(b));
  }

  async #resolve(host: string, hints: number | undefined, isUrgent: boolean): Promise<void> {
    // One lookup at a time leaves the thread pool to the application.
    this.#refreshing ??= this.#refresh(host, hints).finally(() => {
      this.#refreshing = undefined;
    });
    if (this.#known.length === 0) await this.#refreshing;
    else if (!isUrgent) await Promise.race([this.#refreshing, sleep(FRESH_WAIT_MS)]);
  }

  /** Fails only while no address is known. */
  #refresh(host: string, hints: number | undefined): Promise<void> {
    return new Promise((resolve, reject) => {
      dns.lookup(host, { all: true, hints }, (error, found) => {
        if (!error) this.#replace(found);
        if (this.#known.length > 0) resolve();
        else reject(error);
      });
    });
  }

  /** New addresses come first, and the others keep their order. */
  #replace(found: LookupAddress[]): void {
    const order = this.#known.map(({ address }) => address);
    this.#known = found.toSorted((a, b) => order.indexOf(a.address) - order.indexOf(b.address));
  }
}
