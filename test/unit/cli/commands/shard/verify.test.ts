/** `quorate shard verify`: which shards are requested, the output, and the exit code. */
import { describe, expect, it } from 'vitest';

import type {
  ControlClient,
  ControlFailure,
  ReplicaVerdict,
  Verdict,
} from '../../../../../src/foundation/ports/index.js';
import { runCommand, type RanCommand } from '../../../../support/clients/command-line.js';

const HASH = '0123456789abcdef';

function replica(id: number, verdict: Verdict): ReplicaVerdict {
  const isKnown = verdict !== 'unreachable';
  return {
    replica: id,
    node: id + 10,
    isLearner: id === 3,
    verdict,
    hash: isKnown ? HASH : '',
    rehashedIndex: isKnown ? 99 : 0,
    items: isKnown ? 1234 : 0,
    detail: verdict === 'equal' ? '' : `in words: ${verdict}`,
  };
}

interface Ran extends RanCommand {
  readonly asked: readonly {
    readonly method: string;
    readonly request: unknown;
    readonly deadlineMs: number;
  }[];
}

/** Runs the command in a two-shard cluster whose replicas get these verdicts. */
async function run(
  words: string[],
  verdicts: readonly Verdict[],
  failures: Readonly<Record<number, ControlFailure>> = {},
): Promise<Ran> {
  const asked: { method: string; request: unknown; deadlineMs: number }[] = [];
  const control: ControlClient = {
    call(_address, method, request, deadlineMs, done) {
      asked.push({ method, request, deadlineMs });
      const { group } = request as { group: number };
      const response =
        method === 'status'
          ? { json: JSON.stringify({ shards: [{ id: 1 }, { id: 2 }] }) }
          : {
              group,
              index: 77,
              differsFrom: verdicts.includes('differs') ? 70 : 0,
              replicas: verdicts.map((v, i) => replica(i + 1, v)),
            };
      const failure = method === 'verify' ? (failures[group] ?? null) : null;
      queueMicrotask(() => done(failure, failure === null ? (response as never) : null));
    },
  };
  return { ...(await runCommand(words, control)), asked };
}

describe('shard verify', () => {
  it('exits with 0 for a shard whose replicas match', async () => {
    const { code, out, asked } = await run(
      ['shard', 'verify', '2', '--endpoint', 'h:1', '--timeout', '5s'],
      ['equal', 'equal', 'equal'],
    );
    expect(code).toBe(0);
    expect(asked).toEqual([{ method: 'verify', request: { group: 2, timeoutMs: 5000 }, deadlineMs: 7000 }]);
    expect(out).toContain('shard 2: equal at index 77\n');
    expect(out).toMatch(/replica +node +role +verdict +hash +items/);
    expect(out).toMatch(/3 +13 +learner +equal +0123456789abcdef +1234/);
  });

  it.each(['differs', 'corrupt'] as const)(
    'exits with 1 for a replica with the verdict %s',
    async (verdict) => {
      const { code, out } = await run(['shard', 'verify', '1'], ['equal', 'equal', verdict]);
      expect(code).toBe(1);
      expect(out).toContain('shard 1: NOT equal at index 77');
      expect(out).toMatch(new RegExp(`3 +13 +learner +${verdict} .*in words: ${verdict}`));
      expect(out.includes('different since index 70')).toBe(verdict === 'differs');
    },
  );

  it('distinguishes an unresponsive replica from a diverged one, in its message and exit code', async () => {
    const silent = await run(['shard', 'verify', '1'], ['equal', 'equal', 'unreachable']);
    expect(silent.code).toBe(5);
    expect(silent.out).toContain(
      'shard 1: one replica did not respond (replica 3 on node 13); the others are equal at index 77\n',
    );
    expect(silent.out).toMatch(/3 +13 +learner +unreachable .*in words: unreachable/);
    const both = await run(['shard', 'verify', '1'], ['equal', 'equal', 'differs', 'unreachable']);
    expect(both.code).toBe(1);
    expect(both.out).toMatch(
      /one replica did not respond \(replica 4 on node 14\); the others are NOT equal at index 77/,
    );
    const none = await run(['shard', 'verify', '1', '--json'], ['unreachable', 'unreachable']);
    expect([none.code, JSON.parse(none.out)]).toMatchObject([5, { equal: false, complete: false }]);
  });

  it.each([[['shard', 'verify']], [['shard', 'verify', 'all']]])(
    '%s requests every shard that the node knows',
    async (words) => {
      const { code, asked, out } = await run(words, ['equal']);
      expect(code).toBe(0);
      expect(asked.map(({ method }) => method)).toEqual(['status', 'verify', 'verify']);
      expect(out.match(/^shard \d: equal/gm)).toEqual(['shard 1: equal', 'shard 2: equal']);
    },
  );

  it('with all continues after a shard that cannot be verified, and exits with 1', async () => {
    const failure: ControlFailure = { code: 'SHARD_LEADER_UNKNOWN', message: 'no leader' };
    const all = await run(['shard', 'verify', '--json'], ['equal'], { 1: failure });
    expect(all.code).toBe(1);
    expect(all.err).toBe('shard 1: not verified: no leader (SHARD_LEADER_UNKNOWN)\n');
    const printed = JSON.parse(all.out) as { equal: boolean; shards: { id: number }[] };
    expect([printed.equal, printed.shards.map(({ id }) => id)]).toEqual([false, [2]]);
    const one = await run(['shard', 'verify', '1'], ['equal'], { 1: failure });
    expect(one.code).toBe(1);
    expect(one.err).toMatch(/^quorate: no leader \(SHARD_LEADER_UNKNOWN\)\n {2}next: try again in a moment/);
  });

  it('prints all as JSON', async () => {
    const { out } = await run(['shard', 'verify', '1', '--json'], ['equal', 'corrupt']);
    const replicas = [replica(1, 'equal'), replica(2, 'corrupt')].map(({ isLearner, ...rest }) => ({
      ...rest,
      learner: isLearner,
    }));
    expect(JSON.parse(out)).toEqual({
      equal: false,
      complete: true,
      shards: [{ id: 1, index: 77, differsFrom: 0, replicas }],
    });
  });

  it.each(['0', '-1', 'x', '1.5', '4294967296'])('of shard %s is a usage error', async (which) => {
    const { code, asked } = await run(['shard', 'verify', '--', which], ['equal']);
    expect([code, asked]).toEqual([2, []]);
  });

  it('explains the verdicts and exit codes in its help', async () => {
    const { code, out } = await run(['shard', 'verify', '--help'], []);
    expect(code).toBe(0);
    for (const word of ['equal', 'differs', 'corrupt', 'unreachable', 'Exit code'])
      expect(out).toContain(word);
  });
});
