// The two state machines, with the time as an argument.

import assert from "node:assert/strict";
import { test } from "node:test";
import type { Instant } from "../src/clock.js";
import type { Problem } from "../src/errors.js";
import { Hold } from "../src/hold.js";
import { isShortAfterWait, Renewal, validityLeftMs } from "../src/renewal.js";
import type { Grant, Outcome, Validity } from "../src/service.js";

const TTL = 9000;
const at = (ms: number): Instant => ({ steady: ms, boot: ms, wall: ms });
/** The client takes 50 ms off, which leaves exactly the TTL. */
const validFrom = (ms: number): Validity => ({ from: at(ms), ms: TTL + 50 });
const renewed = (sentMs: number): Outcome => ({ kind: "renewed", validity: validFrom(sentMs) });
const failed = (problem: Problem): Outcome => ({ kind: "failed", problem });
const newRenewal = () => new Renewal(TTL, validFrom(0));

function newHold({ maxHoldMs = Infinity }): Hold {
  const grant: Grant = {
    resource: "r",
    token: 1,
    mode: "exclusive",
    ttlMs: TTL,
    validity: validFrom(0),
  };
  return new Hold(grant, maxHoldMs, at(0), () => {});
}

test("a renewal is due with two thirds of the TTL left, and counts from its sending", () => {
  const renewal = newRenewal();
  assert.equal(renewal.renewalDueInMs(at(0)), 3000);
  renewal.markSending();
  assert.equal(renewal.renewalDueInMs(at(3500)), Infinity);
  renewal.apply(renewed(3000), at(4000), 0);
  assert.equal(renewal.remainingMs(at(4000)), 8000);
  assert.equal(renewal.renewalDueInMs(at(4000)), 2000);
});

test("a renewal that has gained little does not join the next request", () => {
  const renewal = newRenewal();
  assert.equal(renewal.earlyMs, TTL / 10);
  renewal.apply(renewed(1000), at(3000), 0);
  assert.equal(renewal.renewalDueInMs(at(3000)) - renewal.earlyMs, TTL / 10);
});

test("a grant at any point of a wait is repeated or usable", () => {
  for (const ttlMs of [500, 1600, 10_000]) {
    for (let waitMs = 0; waitMs <= 25_000; waitMs += 10) {
      const validity = { from: at(0), ms: (waitMs + ttlMs) * 0.9 - 20 };
      const leftMs = validityLeftMs(validity, at(waitMs));
      const isRepeated = isShortAfterWait({ ...newHold({}).grant, ttlMs, validity }, at(waitMs));
      assert.equal(isRepeated, leftMs < ttlMs * 0.6, `${ttlMs} after ${waitMs}`);
    }
  }
});

test("a grant that a slow network has shortened is not repeated", () => {
  assert.ok(!isShortAfterWait(newHold({}).grant, at(8000)));
});

test("each clock can shorten a validity, and none can lengthen it", () => {
  for (const clock of ["steady", "boot", "wall"]) {
    assert.equal(newRenewal().remainingMs({ ...at(1000), [clock]: 8000 }), 1000);
    assert.equal(newRenewal().remainingMs({ ...at(1000), [clock]: -8000 }), 8000);
  }
});

test("a loss names the wall clock only if that clock alone has ended the validity", () => {
  const cases = [
    [{ ...at(1000), wall: TTL }, /clock has jumped/],
    [{ ...at(1000), boot: TTL, wall: TTL }, /the process paused/],
    // The wall clock counts whole milliseconds, so it can be a little ahead.
    [{ ...at(TTL - 1), wall: TTL }, /the process paused/],
  ] as const;
  for (const [instant, message] of cases) {
    const hold = newHold({});
    hold.advance(instant);
    assert.match(hold.loss!.message, message);
  }
});

test("only a renewal that Leasehold has not answered goes alone, below half of the TTL", () => {
  const renewal = newRenewal();
  assert.ok(!renewal.shouldGoAlone(at(5000)));
  renewal.apply(failed({ detail: "a gateway's 503" }), at(3000), 0);
  assert.ok(!renewal.shouldGoAlone(at(4500)));
  assert.ok(renewal.shouldGoAlone(at(4501)));
  renewal.apply(failed({ code: "no_leader" }), at(5000), 0);
  assert.ok(!renewal.shouldGoAlone(at(5000)));
});

test("neither a late answer nor a clock that steps back revives a lock", () => {
  const renewal = newRenewal();
  renewal.apply(renewed(8000), at(9000), 0);
  assert.equal(renewal.state, "expired");
  assert.equal(renewal.remainingMs(at(0)), 0);
});

test("an overdue answer counts from its own sending, and leaves the next attempt alone", () => {
  const renewal = newRenewal();
  renewal.apply(failed({}), at(4800), 0);
  renewal.markSending();
  renewal.applyLate(renewed(3000), at(6000));
  assert.equal(renewal.remainingMs(at(6000)), 6000);
  assert.equal(renewal.failure, undefined);
  assert.equal(renewal.state, "sending");
});

test("an overdue answer undoes nothing newer, unless the grant has ended", () => {
  const renewal = newRenewal();
  renewal.apply(renewed(5000), at(5000), 0);
  renewal.applyLate(renewed(3000), at(6000));
  renewal.applyLate(failed({ code: "no_leader" }), at(6000));
  assert.equal(renewal.remainingMs(at(6000)), 8000);
  assert.equal(renewal.state, "confirmed");
  renewal.applyLate(failed({ code: "grant_ended" }), at(6000));
  assert.equal(renewal.state, "ended");
});

test("an overdue answer ends neither a drain nor a loss", () => {
  const draining = newRenewal();
  draining.apply(failed({ reason: "draining" }), at(5000), 0);
  draining.applyLate(renewed(3000), at(6000));
  assert.equal(draining.state, "draining");
  const lost = newRenewal();
  lost.applyLate(renewed(3000), at(TTL));
  assert.equal(lost.state, "expired");
});

test("a failure is retried within the validity, whatever it advises", () => {
  const renewal = newRenewal();
  renewal.apply(failed({ retry_after_ms: 1000 }), at(3000), 1);
  assert.equal(renewal.renewalDueInMs(at(3000)), 1300);
  renewal.apply(failed({ retry_after_ms: 60_000 }), at(5000), 1);
  assert.equal(renewal.renewalDueInMs(at(5000)), 2300);
  renewal.apply(renewed(7300), at(7400), 1);
  assert.equal(renewal.failure, undefined);
});

test("a draining grant stays valid without renewals, and an ended one does not", () => {
  const renewal = newRenewal();
  renewal.apply(failed({ code: "conflict", reason: "draining" }), at(3000), 0);
  assert.equal(renewal.renewalDueInMs(at(3000)), Infinity);
  assert.equal(renewal.remainingMs(at(3000)), 6000);
  renewal.apply(failed({ code: "grant_ended" }), at(3000), 0);
  assert.equal(renewal.remainingMs(at(3000)), 0);
});

test("hanging work is released a second after the longest hold", () => {
  const hold = newHold({ maxHoldMs: 500 });
  assert.equal(hold.changesInMs(at(0)), 500);
  hold.advance(at(500));
  assert.ok(hold.signal.aborted);
  assert.equal(hold.changesInMs(at(500)), 1000);
  assert.equal(hold.renewalDueInMs(at(500)), Infinity);
});

test("work that is told late of the longest hold still gets its time to stop", () => {
  const hold = newHold({ maxHoldMs: 500 });
  hold.advance(at(3000));
  assert.equal(hold.changesInMs(at(3000)), 1000);
  const afterStep = { ...at(3100), wall: 6000 };
  hold.advance(afterStep);
  assert.equal(hold.changesInMs(afterStep), 900);
});

test("work that was told to stop is still renewed, until its longest hold", () => {
  const hold = newHold({ maxHoldMs: 5000 });
  hold.lose("the client is closing");
  assert.equal(hold.changesInMs(at(0)), 5000);
  assert.equal(hold.remainingMs(at(0)), 0);
  assert.equal(hold.renewalDueInMs(at(0)), 3000);
});
