// An application's tests under Jest, with fake timers.

const { once } = require("node:events");
const { Client, LockLost, NotAcquired } = require("leasehold-client");
const { FakeClient } = require("leasehold-client/testing");

const DAY = 86_400_000;

describe.each([Client, FakeClient])("%p", (Kind) => {
  test("a wait ends while the timers stand still", async () => {
    const locks = new Kind();
    await locks.request("jest/wait", {}, async () => {
      await expect(locks.acquire("jest/wait", { waitMs: 20 })).rejects.toThrow(NotAcquired);
    });
    expect(await locks.close()).toBe(true);
  });

  test("an AbortError from outside the sandbox comes out as the loss", async () => {
    const hang = ({ signal }) => once(new EventTarget(), "never", { signal });
    await expect(new Kind().request("jest/hang", { maxHoldMs: 20 }, hang)).rejects.toThrow(
      LockLost,
    );
  });

  test("a lock is kept through a jump of the fake clocks", async () => {
    await new Kind().request("jest/jump", { maxHoldMs: DAY / 2 }, (guard) => {
      expect(jest.getTimerCount()).toBe(0);
      jest.advanceTimersByTime(DAY);
      jest.setSystemTime(Date.now() + DAY);
      expect(guard.state).toBe("held");
    });
  });
});

test("the test can lose a lock of the fake", async () => {
  const locks = new FakeClient();
  const guard = await locks.acquire("invoice");
  locks.lose("invoice");
  await expect(guard.release()).rejects.toThrow(LockLost);
});

test("a fake lock that is never released lets Jest exit", async () => {
  const locks = new FakeClient();
  await locks.acquire("forgotten");
  expect(locks.held).toEqual(["forgotten"]);
});
