// A DNS cache for one host name, so that slow or failing DNS cannot delay a renewal until its lock
// is lost.
//
// Every new connection starts a lookup. If the name has been resolved before, the connection waits
// only briefly for that lookup, and otherwise uses the last good addresses. The address that has
// last worked is tried first, and one that has failed is tried last.

import dns, { type LookupAddress } from "node:dns";
import type { LookupFunction } from "node:net";
import { sleep } from "../timers.js";

/**
 * How long a connection waits for a lookup if it has addresses to fall back on. Healthy DNS answers
 * in this time, and then the request does not go to an outdated address.
 */
const FRESH_WAIT_MS = 100;

export class Addresses {
  /** The last good addresses, in the order in which they are tried. */
  #known: LookupAddress[] = [];
  #refreshing: Promise<void> | undefined;

  get first(): string | undefined {
    return this.#known[0]?.address;
  }

  /**
   * Returns the `lookup` option for a connection. It yields all addresses, so the connection must
   * have `autoSelectFamily`, which tries them in order. An urgent request, such as a renewal, does
   * not wait for DNS at all if an address is known.
   */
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
    // `dns.lookup` blocks a thread of the pool that the application uses too, so only one runs at a
    // time.
    this.#refreshing ??= this.#refresh(host, hints).finally(() => {
      this.#refreshing = undefined;
    });
    if (this.#known.length === 0) await this.#refreshing;
    else if (!isUrgent) await Promise.race([this.#refreshing, sleep(FRESH_WAIT_MS)]);
  }

  /** Looks the name up. It rejects only if no address is known, not even from an earlier lookup. */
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
