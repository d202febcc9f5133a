/** The scans that replace keyspace notifications when a server hides its settings, or a command sends none. */
import { afterEach, expect, test, vi } from 'vitest';

import { NotificationFeed } from '../../../../src/operations/copies/redis/notification-feed.js';
import type { ServerFeedDeps } from '../../../../src/operations/copies/redis/server-feed.js';

afterEach(() => void vi.useRealTimers());

/** `pong` answers the pending PING, and resolves when the feed waits for more. */
async function openFeed(calls: Record<string, number> = {}, isExclusive = true) {
  const setWarning = vi.fn();
  const onGroupsChanged = vi.fn();
  const replies: Buffer[][] = [];
  const scans: number[] = [];
  let wake = (): void => undefined;
  let onWaiting = (): void => undefined;
  const connection = {
    call: () => Promise.resolve([]),
    callIfAllowed: () => Promise.resolve([]),
    info: () =>
      Promise.resolve(
        new Map(Object.entries(calls).map(([name, count]) => [`cmdstat_${name}`, `calls=${count},usec=1`])),
      ),
    send: () => undefined,
    nextReply: () => replies.shift(),
    receive: () =>
      new Promise<void>((resolve) => {
        wake = resolve;
        onWaiting();
      }),
  };
  const deps = {
    address: 'redis:6379',
    servers: { at: () => Promise.resolve(connection), connectTo: () => Promise.resolve(connection) },
    mirror: {
      onGroupsChanged,
      isScanning: false,
      target: { isExclusive, counts: { setWarning } },
      untilNotFull: () => Promise.resolve(),
    },
    note: () => undefined,
    prune: () => undefined,
    copyAll: () => scans.push(Date.now()),
  };
  const feed = await NotificationFeed.open(deps as unknown as ServerFeedDeps);
  const untilWaiting = (): Promise<void> => new Promise((resolve) => (onWaiting = resolve));
  void feed.run();
  await untilWaiting();
  const pong = (): Promise<void> => {
    replies.push([Buffer.from('pong')]);
    wake();
    return untilWaiting();
  };
  return { feed, pong, scans, onGroupsChanged, setWarning };
}

test('a recheck that arrives during a PING still gets a scan that is dated after it', async () => {
  vi.useFakeTimers({ toFake: ['Date'], now: 1000 });
  const { feed, pong, scans } = await openFeed();
  await feed.poll().then(pong);

  vi.setSystemTime(1250);
  await feed.poll();
  vi.setSystemTime(1260);
  feed.recheck();
  await pong();

  for (const nowMs of [1500, 1750]) {
    vi.setSystemTime(nowMs);
    await feed.poll().then(pong);
  }
  expect(feed.completeAtMs).toBe(1500);
  expect(scans.at(-1)).toBe(1500);
});

test.each([
  [{ get: 9 }, 0, 0],
  [{ xack: 1 }, 0, 1],
  [{ flushdb: 2 }, 1, 0],
  [{ 'config|set': 1 }, 1, 0],
  // The counters were reset, and a flush has brought its own counter back to the old value.
  [{ info: 1 }, 1, 0],
])(
  'E265 the counters %o cause %i full scans and %i reads of the groups',
  async (change, scanCount, readCount) => {
    const calls = { info: 100, flushdb: 1 };
    const { feed, pong, scans, onGroupsChanged } = await openFeed(calls);
    await feed.poll().then(pong);
    scans.length = 0;
    onGroupsChanged.mockClear();
    Object.assign(calls, change);
    await feed.poll().then(pong);
    await feed.poll().then(pong);
    expect([scans.length, onGroupsChanged.mock.calls.length]).toEqual([scanCount, readCount]);
  },
);

test.each([
  [{ 'config|set': 2 }, 0, 1],
  [{ debug: 1 }, 0, 1],
  [{ info: 1, flushdb: 0, 'config|set': 0 }, 0, 1],
  [{ swapdb: 1 }, 1, 0],
])(
  'E297 with --merge, the counters %o cause %i full scans and %i warnings',
  async (change, scanCount, warningCount) => {
    const calls = { info: 100, flushdb: 1, 'config|set': 1 };
    const { feed, pong, scans, setWarning } = await openFeed(calls, false);
    await feed.poll().then(pong);
    scans.length = 0;
    Object.assign(calls, change);
    await feed.poll().then(pong);
    await feed.poll().then(pong);
    expect([scans.length, setWarning.mock.calls.length]).toEqual([scanCount, warningCount]);
  },
);
