/** The progress output of long-running commands: what is printed, and where. */
import { expect, it } from 'vitest';

import type { ControlClient } from '../../../src/foundation/ports/index.js';
import type { Tty } from '../../../src/cli/index.js';
import { runCommand, type RanCommand } from '../../support/clients/command-line.js';

const SHARDS = { json: JSON.stringify({ shards: [{ id: 1 }, { id: 2 }, { id: 3 }] }) };
const FOUNDED = { clusterId: 'c1', shards: 1, replicas: 3, nodes: [] };

/** Each response takes `tookMs` on a fake clock. */
function run(words: string, tookMs: number, more: Partial<Tty> = {}): Promise<RanCommand> {
  let nowMs = 0;
  const sleepers: { atMs: number; wake: () => void }[] = [];
  const sleep = (ms: number): Promise<void> =>
    new Promise((resolve) => {
      sleepers.push({ atMs: nowMs + ms, wake: resolve });
      // The first sleeper to wake advances the clock, once all others have had a chance to sleep.
      setImmediate(() => {
        const [next] = sleepers.sort((a, b) => a.atMs - b.atMs).splice(0, 1);
        nowMs = Math.max(nowMs, next?.atMs ?? 0);
        next?.wake();
      });
    });
  const control: ControlClient = {
    call(_address, method, request, _deadlineMs, done) {
      const { group } = request as { group: number };
      const replies = { status: SHARDS, init: FOUNDED } as Partial<Record<typeof method, object>>;
      const reply = replies[method] ?? { group, index: 7, differsFrom: 0, replicas: [] };
      void sleep(method === 'status' ? 0 : tookMs).then(() => done(null, reply as never));
    },
  };
  return runCommand(words.split(' '), control, { monoMs: () => nowMs, sleep, ...more });
}

it.each(['verify', 'checkpoint'])(
  'shard %s all shows the current shard and the time left',
  async (command) => {
    expect((await run(`shard ${command} all`, 10_000)).err).toBe(
      'shard 1 of 3\nshard 2 of 3, 20 s left\nshard 3 of 3, 10 s left\n',
    );
    expect((await run(`shard ${command} all`, 100)).err).toBe('');
    expect((await run(`shard ${command} 2`, 10_000)).err).toBe('waiting for the replicas (1 s so far)\n');
    expect((await run(`shard ${command} all --json`, 10_000)).err).toBe('');
  },
);

it('init shows how much longer it will wait for nodes', async () => {
  expect((await run('init', 10_000)).err).toBe(
    'creating the cluster, waiting up to 29 s for 3 nodes to start\n',
  );
  expect((await run('init', 100)).err).toBe('');
});

/** No server listens until `hereAtMs`. */
async function initBefore(hereAtMs: number, ...words: string[]): Promise<RanCommand & { waitsMs: number[] }> {
  let nowMs = 0;
  const waitsMs: number[] = [];
  const control: ControlClient = {
    call(address, _method, request, _deadlineMs, done) {
      waitsMs.push((request as { waitMs: number }).waitMs);
      if (nowMs >= hereAtMs) done(null, FOUNDED as never);
      else done({ code: 'UNAVAILABLE', message: `${address} can't be reached: connection refused` }, null);
    },
  };
  const sleep = (ms: number): Promise<void> => {
    nowMs += ms;
    return new Promise((resolve) => void setImmediate(resolve));
  };
  const ran = await runCommand(['init', ...words], control, { monoMs: () => nowMs, sleep });
  return { ...ran, waitsMs };
}

it('init waits for servers that are still starting, within its timeout', async () => {
  const soon = await initBefore(20_000, '--wait', '60s');
  expect([soon.code, soon.out]).toEqual([0, expect.stringContaining('cluster c1')]);
  expect(soon.err).toMatch(
    /^127\.0\.0\.1:7600 can't be reached: connection refused; waiting up to \d+ s for it to start\n$/,
  );
  expect(soon.waitsMs[0]).toBe(60_000);
  expect(soon.waitsMs.at(-1)).toBeLessThanOrEqual(40_000);
  expect((await initBefore(3_000)).code).toBe(0);
  expect(await initBefore(20_000)).toMatchObject({
    code: 5,
    err: expect.stringContaining('connection refused ('),
  });
  expect((await initBefore(1, '--wait', '0s')).waitsMs).toEqual([0]);
});

it('a terminal gets one line that is overwritten, and is cleared before the result is printed', async () => {
  const shown: string[] = [];
  const ran = await run('shard verify all --json', 2_500, {
    columns: 20,
    showProgress: (line) => void shown.push(line),
  });
  expect(ran.err).toBe('');
  expect(shown).toContain('shard 2 of 3, 5 s l');
  expect(shown.filter((line) => line === '')).toHaveLength(3);
  expect(shown.at(-1)).toBe('');

  shown.length = 0;
  const showProgress = (line: string): void => void shown.push(line);
  await run('shard checkpoint 2', 2_500, { columns: 80, showProgress });
  expect(shown).toEqual([1, 2].map((s) => `waiting for the replicas (${s} s so far)`).concat(''));
});
