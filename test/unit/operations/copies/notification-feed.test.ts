/** What a follower compares when a server hides its settings, or a command sends no keyspace notification. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';

import { Mirror, type Source } from '../../../../src/operations/copies/mirror.js';
import { NotificationFeed } from '../../../../src/operations/copies/redis/notification-feed.js';
import type { ServerFeedDeps } from '../../../../src/operations/copies/redis/server-feed.js';
import type { Target } from '../../../../src/operations/copies/target.js';

beforeEach(() => void vi.useFakeTimers({ toFake: ['Date'], now: 1000 }));
afterEach(() => void vi.useRealTimers());

/** What a server does between two polls. `changes` is added to its count of changes. */
interface Step {
  readonly calls?: Record<string, number>;
  readonly events?: string;
  readonly changes?: number;
  readonly evictions?: number;
  readonly expiries?: number;
}

/** Returns once the first copy has begun. */
async function openFeed({ isExclusive = true, isCounted = true, setting = '', changes = 1 } = {}) {
  const calls: Record<string, number> = isCounted ? { info: 100, flushdb: 1, 'config|set': 1 } : {};
  let [evictions, expiries] = [0, 0];
  const setWarning = vi.fn();
  const replies: Buffer[][] = [];
  const compared: string[] = [];
  let wake = (): void => undefined;
  let onWaiting = (): void => undefined;
  const sections = (): Record<string, [string, string][]> => ({
    commandstats: Object.entries(calls).map(([name, count]) => [`cmdstat_${name}`, `calls=${count},usec=1`]),
    persistence: [['rdb_changes_since_last_save', String(changes)]],
    stats: [
      ['evicted_keys', String(evictions)],
      ['expired_keys', String(expiries)],
    ],
  });
  const connection = {
    call: () => Promise.resolve([]),
    callIfAllowed: (command: string, _: string, name: string) =>
      Promise.resolve(
        command === 'CONFIG'
          ? setting === ''
            ? []
            : [name, setting]
          : name === 'json.get'
            ? [[name, 2, ['readonly']]]
            : [],
      ),
    info: (section: string) => Promise.resolve(new Map(sections()[section])),
    send: () => undefined,
    nextReply: () => replies.shift(),
    receive: () =>
      new Promise<void>((resolve) => {
        wake = resolve;
        onWaiting();
      }),
  };
  const target = { isExclusive, wantsKey: () => true, counts: { setWarning } };
  const mirror = new Mirror({} as Source, target as unknown as Target, () => Promise.resolve());
  const onGroupsChanged = vi.spyOn(mirror, 'onGroupsChanged');
  const deps = {
    address: 'redis:6379',
    servers: { at: () => Promise.resolve(connection), connectTo: () => Promise.resolve(connection) },
    mirror,
    signal: new AbortController().signal,
    note: () => undefined,
    prune: () => undefined,
    copyExpiries: () => compared.push('keys'),
    copyAll: (types = ['all']) => compared.push(...types),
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
  const play = async (...steps: Step[]): Promise<void> => {
    for (const step of steps) {
      for (const [name, count] of Object.entries(step.calls ?? {})) calls[name] = (calls[name] ?? 0) + count;
      changes += step.changes ?? 0;
      evictions += step.evictions ?? 0;
      expiries += step.expiries ?? 0;
      for (const event of step.events?.split(' ') ?? [])
        replies.push(['pmessage', '', `__keyevent@0__:${event}`, 'key'].map((text) => Buffer.from(text)));
      vi.advanceTimersByTime(250);
      await feed.poll().then(pong);
    }
  };
  const beginCheck = () => (mirror.check = { sinceMs: Date.now(), isWritten: false });
  await play({});
  expect(compared.splice(0)).toEqual(['all']);
  onGroupsChanged.mockClear();
  return { feed, pong, play, beginCheck, compared, onGroupsChanged, setWarning };
}

const SET = { calls: { set: 1 }, events: 'set', changes: 1 };
const DEL = { calls: { del: 1 }, events: 'del', changes: 1 };
const PUSH = { calls: { lpush: 1 }, events: 'lpush', changes: 1 };
/** The notifications of a set keep the server from being mute. */
const beside = (calls: Record<string, number>): Step => ({ ...SET, calls: { set: 1, ...calls } });

test.for<[string, Step[], string[]]>([
  ['no writes', [{ calls: { get: 9, 'client|pause': 1, replconf: 1 } }], []],
  ['writes that are all reported', [SET, DEL, PUSH], []],
  [
    'a write whose notification came an interval earlier',
    [{ events: 'set' }, { calls: { set: 1 }, changes: 1 }],
    [],
  ],
  ['writes that change nothing', [{ calls: { del: 5, lpop: 1 } }], []],
  ['a class that was never heard', [beside({ lpop: 1, hdel: 1 })], ['list', 'hash']],
  ['a class that is enabled afterward', [beside({ lpop: 1 }), {}, PUSH], ['list']],
  [
    'a first notification beside a write that changes nothing',
    [{ ...PUSH, calls: { lpush: 1, lpop: 1 } }],
    [],
  ],
  ['a class that is silent at the end', [PUSH, SET, beside({ lpop: 1 })], ['list']],
  ['a class that is silent, and then heard again', [PUSH, SET, beside({ lpop: 1 }), PUSH], []],
  ['a class that is off for a while', [PUSH, SET, beside({ lpush: 1 }), PUSH], ['list']],
  ['all classes that are off for a while', [SET, {}, { calls: { set: 1 }, changes: 1 }, SET], ['string']],
  ['a change that no command explains', [{ changes: 1 }], ['all']],
  ['a count of HyperLogLog members', [{ calls: { pfcount: 1 }, changes: 1 }], []],
  ['an unreported expiry', [beside({ expire: 1 })], ['keys']],
  ['an unreported GETDEL', [beside({ getdel: 1 })], ['keys']],
  ['an unreported rename', [beside({ rename: 1 })], ['all']],
  [
    'a result that may have deleted its destination',
    [{ calls: { sinterstore: 1 }, events: 'sinterstore', changes: 1 }],
    ['keys'],
  ],
  ['a write that may have made its key expire', [{ ...SET, expiries: 1 }], ['keys']],
  ['a reported expiry beside a write', [{ ...SET, events: 'set expired', expiries: 1 }], []],
  ['an expiry without a write', [{ expiries: 1 }], []],
  ['an unreported eviction', [{ evictions: 1 }], ['keys']],
  ['a reported eviction', [{ evictions: 1, events: 'evicted' }], []],
  ['an unknown command', [beside({ 'json.set': 1 })], ['all']],
  [
    'an unknown command with its notification',
    [{ calls: { 'json.set': 1 }, events: 'json.set', changes: 1 }],
    [],
  ],
  ['an unknown command that only reads', [beside({ 'json.get': 1 })], []],
])('after %s, a promotion compares the right keys', async ([, steps, expected]) => {
  const { feed, play, beginCheck, compared } = await openFeed();
  await play(...steps);
  expect(compared).toEqual([]);
  const check = beginCheck();
  await play({}, {});
  expect([compared, check.isWritten, feed.completeAtMs]).toEqual([expected, false, Date.now()]);
});

test('a class that is enabled between two writes is compared once more', async () => {
  const { play, beginCheck, compared } = await openFeed();
  await play(beside({ lpop: 1 }));
  vi.advanceTimersByTime(30_000);
  await play({}, { ...PUSH, calls: { lpush: 1, lpop: 1 } });
  beginCheck();
  await play({});
  expect(compared).toEqual(['list', 'list']);
});

test('a visible setting decides which classes are trusted', async () => {
  const { play, beginCheck, compared } = await openFeed({ setting: 'E$l' });
  await play(beside({ lpop: 1, zrem: 1 }));
  beginCheck();
  await play({});
  expect(compared).toEqual(['zset']);
});

test('a count of changes that is always 0 excuses no write', async () => {
  const { play, beginCheck, compared } = await openFeed({ changes: 0 });
  await play({ calls: { hdel: 1 } });
  beginCheck();
  await play({});
  expect(compared).toEqual(['hash']);
});

test('missed writes hold back the reported time until they are compared, which needs no promotion', async () => {
  const { feed, play, compared } = await openFeed();
  const { completeAtMs } = feed;
  await play(beside({ lpop: 1 }), {});
  expect([compared, feed.completeAtMs]).toEqual([[], completeAtMs]);
  vi.advanceTimersByTime(30_000);
  await play({});
  expect([compared, feed.completeAtMs]).toEqual([['list'], Date.now()]);
});

test('a check that begins during a PING still gets a comparison that is dated after it', async () => {
  const { feed, pong, play, beginCheck, compared } = await openFeed();
  await play(beside({ lpop: 1 }));
  await feed.poll();
  const { sinceMs } = beginCheck();
  await pong();
  expect([compared, feed.completeAtMs <= sinceMs]).toEqual([[], true]);
  await play({});
  expect([compared, feed.completeAtMs]).toEqual([['list'], Date.now()]);
});

test.for<[Step, boolean]>([
  [SET, true],
  [{ calls: { lpush: 1 }, changes: 1 }, true],
  [{ calls: { xack: 1 }, changes: 1 }, true],
  [{ calls: { 'function|load': 1 }, changes: 1 }, true],
  [{ calls: { flushall: 1 }, changes: 1 }, true],
  [{ calls: { lpop: 9, xreadgroup: 9 } }, false],
  [{ events: 'expired' }, false],
  [{ evictions: 1 }, false],
])('during a final check, %o is a write: %s', async ([step, isWritten]) => {
  const { play, beginCheck } = await openFeed();
  const check = beginCheck();
  await play({}, step);
  expect(check.isWritten).toBe(isWritten);
});

test('a server without statistics has all values compared once, and its final check is in doubt', async () => {
  const { feed, play, beginCheck, compared, setWarning } = await openFeed({ isCounted: false, changes: 0 });
  beginCheck();
  await play({}, {}, {});
  expect([compared, feed.completeAtMs]).toEqual([['all'], Date.now()]);
  expect(setWarning).toHaveBeenCalledWith(expect.anything(), expect.stringContaining('hides its statistics'));
});

test.each([
  [{ get: 9 }, 0, 0],
  [{ xack: 1 }, 0, 1],
  [{ flushdb: 1 }, 1, 0],
  [{ 'config|set': 1 }, 1, 0],
  // The counters were reset, and a flush has brought its own counter back to the old value.
  [{ info: -99 }, 1, 0],
])('the calls %o cause %i full scans and %i reads of the groups', async (calls, scanCount, readCount) => {
  const { play, compared, onGroupsChanged } = await openFeed();
  await play({ calls }, {});
  expect([compared.length, onGroupsChanged.mock.calls.length]).toEqual([scanCount, readCount]);
});

test.each([
  [{ 'config|set': 1 }, 0, 1],
  [{ debug: 1 }, 0, 1],
  [{ info: -99, flushdb: -1, 'config|set': -1 }, 0, 1],
  [{ swapdb: 1 }, 1, 0],
  [{ lpop: 1 }, 0, 1],
])(
  'with --merge, the calls %o cause %i full scans and %i warnings',
  async (calls, scanCount, warningCount) => {
    const { play, compared, setWarning } = await openFeed({ isExclusive: false });
    await play(beside(calls), {});
    expect([compared.length, setWarning.mock.calls.length]).toEqual([scanCount, warningCount]);
  },
);
