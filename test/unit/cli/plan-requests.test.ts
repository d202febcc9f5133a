/**
 * Commands that create or control plans: their requests, what needs confirmation, and how a plan is followed to its
 * end.
 */
import { describe, expect, it, vi } from 'vitest';

import type { ControlFailure, PlanInfo } from '../../../src/foundation/ports/index.js';
import {
  FakeCluster,
  makeCluster,
  makeMove,
  makePlan,
  type Asked,
} from '../../support/clients/cluster-replies.js';
import { runCommand } from '../../support/clients/command-line.js';

const GONE: ControlFailure = { code: 'UNAVAILABLE', message: 'gone' };

/** Answers a plan request with the first state, and each later poll with the next one. The last state repeats. */
function planned(...states: (PlanInfo | ControlFailure)[]): FakeCluster {
  let looks = 0;
  return new FakeCluster(({ method }) => {
    if (method === 'status') return { clusterId: 'c1' };
    if (method === 'manage') return { plan: states[0], problems: [] };
    const state = states[Math.min(++looks, states.length - 1)];
    return state === undefined || 'code' in state ? (state ?? GONE) : makeCluster({ plans: [state] });
  });
}

const DONE = makePlan(7, { state: 'done', moves: [makeMove(1, { phase: 'done' })] });
const withYes = ['--yes', '--no-wait'];

describe('plan requests', () => {
  it.each([
    [['node', 'add', '4'], { action: 'admit', node: 4 }],
    [['node', 'drain', '4', ...withYes], { action: 'drain', node: 4 }],
    [['node', 'undrain', '4'], { action: 'undrain', node: 4 }],
    [['node', 'remove', '4', ...withYes], { action: 'remove', node: 4 }],
    [['rebalance', '--no-wait'], { action: 'rebalance' }],
    [
      ['shard', 'migrate', '2', '--from', '1', '--to', '4', '--no-wait'],
      { action: 'migrate', group: 2, from: 1, to: 4 },
    ],
    [['shard', 'recover', '2', '--from', '5', ...withYes], { action: 'recover', group: 2, replica: 5 }],
    [['plan', 'pause', '7'], { action: 'pause', plan: 7 }],
    [['plan', 'resume', '7'], { action: 'resume', plan: 7 }],
    [['plan', 'abort', '7', '--yes'], { action: 'abort', plan: 7 }],
  ])('%j', async (words, request) => {
    const cluster = planned(makePlan(7));
    const { code, out } = await runCommand(words, cluster);
    expect([code, cluster.planRequests]).toEqual([0, [{ ...request, dryRun: false, forwarded: false }]]);
    expect(out).toContain('plan 7 (drain node 1): running, 1 move\n');
  });

  it.each([
    ['node', 'drain', '4'],
    ['node', 'remove', '4'],
    ['rebalance'],
    ['shard', 'migrate', '2', '--from', '1', '--to', '4'],
    ['shard', 'recover', '2', '--from', '5'],
  ])('%s %s %s --dry-run changes nothing', async (...words) => {
    const cluster = planned(makePlan(0));
    const { code, out } = await runCommand(
      [...words.filter((word) => word !== undefined), '--dry-run'],
      cluster,
    );
    expect([code, cluster.planRequests]).toEqual([0, [expect.objectContaining({ dryRun: true })]]);
    expect(out).toContain('drain node 1: would take 1 move\n');
  });

  it('shows the bytes and time of a dry run', async () => {
    const moves = [4000, 9000].map((leftMs, i) => makeMove(i + 1, { totalBytes: 5 << 20, leftMs }));
    const { out } = await runCommand(['rebalance', '--dry-run'], planned(makePlan(0, { moves })));
    expect(out).toContain('drain node 1: would take 2 moves, 10.0 MiB, about 9 s\n');
  });

  it('reports when nothing needs to move, and what cannot be achieved', async () => {
    const cluster = new FakeCluster(() => ({ plan: null, problems: ['no node has the label zone=b'] }));
    const { code, out } = await runCommand(['rebalance'], cluster);
    expect([code, out]).toEqual([
      0,
      'nothing needs to be moved\nnot possible: no node has the label zone=b\n',
    ]);
  });

  it('shows what is lost by a recovery', async () => {
    const losses = ['what was acknowledged behind entry 9 of shard 2 is gone'];
    const cluster = new FakeCluster(() => ({ plan: makePlan(0), problems: [], losses }));
    const words = ['shard', 'recover', '2', '--from', '5', '--dry-run'];
    expect((await runCommand(words, cluster)).out).toContain(losses[0]);
    expect(JSON.parse((await runCommand([...words, '--json'], cluster)).out)).toMatchObject({ losses });
  });

  it('explains what an admitted node may do, since no plan shows it', async () => {
    const nothing = { plan: null, problems: [] };
    for (const action of ['add', 'undrain']) {
      const { out } = await runCommand(['node', action, '4'], new FakeCluster(() => nothing));
      expect(out).toBe('node 4 can now host replicas\n');
    }
  });

  it('passes on a rejection with exit code 3', async () => {
    const rejection = { code: 'REJECTED', message: '2 nodes would be left for 3 replicas' };
    const { code, out, err } = await runCommand(
      ['node', 'remove', '3', '--yes'],
      new FakeCluster(() => rejection),
    );
    expect([code, out]).toEqual([3, '']);
    expect(err).toMatch(
      /^quorate: 2 nodes would be left for 3 replicas \(REJECTED\)\n {2}next: nothing was changed/,
    );
  });
});

describe('danger', () => {
  const words = ['node', 'remove', '1', '--no-wait'];

  it('needs --yes without a terminal: exit code 3, nothing done', async () => {
    for (const dangerous of [words, ['node', 'drain', '1'], ['plan', 'abort', '7']]) {
      const cluster = planned(makePlan(7));
      const { code, err } = await runCommand(dangerous, cluster);
      expect([code, cluster.asked]).toEqual([3, []]);
      expect(err).toContain('next: run the command again with --yes');
    }
  });

  it('is shown before the question', async () => {
    const cluster = planned(makePlan(7));
    const questions: string[] = [];
    const ask = (question: string): Promise<string> => {
      questions.push(question);
      return Promise.resolve(questions.length === 1 ? 'no' : 'Y');
    };
    const rejected = await runCommand(words, cluster, { ask });
    expect([rejected.code, rejected.out]).toEqual([3, '']);
    expect(rejected.err).toMatch(/1 move[^]*not confirmed, so nothing was changed/);
    expect(cluster.planRequests).toMatchObject([{ dryRun: true }]);
    expect((await runCommand(words, cluster, { ask })).code).toBe(0);
    expect(cluster.planRequests).toMatchObject([{ dryRun: true }, { dryRun: true }, { dryRun: false }]);
    expect(questions[1]).toBe('node 1 will be permanently removed from the cluster. Continue? [y/N] ');
  });
});

describe('a plan that is followed', () => {
  const half = makeMove(1, {
    phase: 'catching_up',
    totalBytes: 100 << 20,
    sentBytes: 50 << 20,
    bytesPerSecond: 10 << 20,
    leftMs: 5000,
    entriesBehind: 12,
  });
  const moving = makePlan(7, { moves: [half] });

  it('prints a line per change when it cannot overwrite lines, and the result on standard output', async () => {
    const { code, out, err } = await runCommand(['rebalance'], planned(makePlan(7), moving, moving, DONE));
    expect([code, out]).toEqual([0, 'plan 7 (drain node 1): done\n']);
    expect(err.split('\n')).toEqual([
      'plan 7 [--------------------] 0%, 0 of 1 move (1 planned)',
      'plan 7 [==========----------] 50%, 5 s left, 10.0 MiB/s, 0 of 1 move (1 catching_up), 50.0 MiB of 100.0 MiB, 12 entries behind',
      '',
    ]);
  });

  it('estimates from its own pace while moves are planned, and drops the rate of finished moves', async () => {
    const sent = makeMove(1, { ...half, phase: 'cleaning', leftMs: 0, entriesBehind: 0 });
    const plans = [
      makePlan(7, { moves: [makeMove(1), makeMove(2)] }),
      makePlan(7, { moves: [sent, makeMove(2)] }),
    ];
    const { err } = await runCommand(['rebalance'], planned(...plans, DONE));
    expect(err.split('\n')[1]).toMatch(/^plan 7 \[={10}-{10}\] 50%, 1 s left, 0 of 2 moves/);
  });

  it("reports when a node's remaining replicas have nowhere to go", async () => {
    const full = makePlan(7, { moves: [{ ...half, phase: 'done' }] });
    const { err } = await runCommand(['rebalance', '--timeout', '30s'], planned(full));
    expect(err.split('\n')[0]).not.toContain('no node can take');
    expect(err).toContain(
      '1 of 1 move, 50.0 MiB of 100.0 MiB, no node can take the remaining replicas of node 1 yet',
    );
    const stuck = await runCommand(['rebalance', '--timeout', '30s'], planned(makePlan(7, { moves: [] })));
    expect(stuck.err).toContain('] 0%, 0 of 0 moves, no node can take the remaining replicas of node 1 yet');
  });

  it('overwrites one terminal line, and never exceeds its width', async () => {
    const shown: string[] = [];
    const tty = { columns: 40, showProgress: (line: string) => void shown.push(line) };
    const { code, err } = await runCommand(['rebalance'], planned(makePlan(7), moving, DONE), tty);
    expect([code, err]).toEqual([0, '']);
    expect(shown[1]).toBe('plan 7 50%, 5 s left, 10.0 MiB/s, 0 of ');
    expect(shown.at(-1)).toBe('');
  });

  it('exits with 1 when it was aborted, and prints JSON', async () => {
    const { code, out } = await runCommand(
      ['rebalance', '--json'],
      planned(makePlan(7), { ...DONE, state: 'aborted' }),
    );
    expect([code, JSON.parse(out)]).toMatchObject([1, { plan: { id: 7, state: 'aborted' }, problems: [] }]);
  });

  it('continues in the background after Ctrl-C or --timeout, with exit code 4 and how to check on it', async () => {
    let listeners = 0;
    const interrupting = {
      onInterrupt: (listener: () => void) => {
        if (++listeners === 2) listener(); // the first listener is registered while the plan is requested
        return () => undefined;
      },
    };
    const interrupted = await runCommand(['rebalance'], planned(moving), interrupting);
    const late = await runCommand(['rebalance', '--timeout', '30s'], planned(moving));
    expect([interrupted.code, late.code]).toEqual([4, 4]);
    expect(interrupted.err).toContain('interrupted: plan 7 (drain node 1) continues in the background');
    expect(late.err).toContain('not finished within 30 s: plan 7 (drain node 1) continues in the background');
    for (const { err } of [interrupted, late]) expect(err).toContain('`quorate plan show 7`');
  });

  it('survives coordinator changes, but not a minute without responses', async () => {
    expect((await runCommand(['rebalance'], planned(makePlan(7), GONE, GONE, DONE))).code).toBe(0);
    const silent = await runCommand(['rebalance'], planned(makePlan(7), GONE));
    expect([silent.code, silent.err]).toEqual([
      4,
      expect.stringContaining('the coordinator is not responding'),
    ]);
  });

  it('is followed to its end even if the queried node is the one being removed', async () => {
    let looks = 0;
    const cluster = new FakeCluster(({ address, method }: Asked) => {
      if (method === 'manage') return { plan: makePlan(7), problems: [] };
      if (address === 'n1:1' && looks > 0) return { code: 'NODE_REMOVED', message: 'node 1 was removed' };
      if (method === 'status') return { clusterId: 'c1' };
      return makeCluster({ plans: [looks++ === 0 ? moving : DONE] });
    });
    const { code } = await runCommand(['node', 'remove', '1', '--yes', '--endpoint', 'n1:1'], cluster);
    expect([code, cluster.asked.at(-1)?.address]).toEqual([0, 'n2:1']);
  });

  it('can be followed later', async () => {
    const { code, out } = await runCommand(['plan', 'show', '7', '--wait'], planned(moving, moving, DONE));
    expect([code, out]).toEqual([0, 'plan 7 (drain node 1): done\n']);
  });
});

describe('several endpoints', () => {
  it('the first that responds is used, and no request is sent twice', async () => {
    const cluster = new FakeCluster(({ address, method }) => {
      if (address === 'a:1') return GONE;
      if (method === 'status') return { clusterId: address === 'b:1' ? '' : 'c1' };
      return { plan: null, problems: [] };
    });
    const { code } = await runCommand(['node', 'undrain', '1', '--endpoint', 'a:1,b:1,c:1'], cluster);
    expect(code).toBe(0);
    expect(cluster.asked.map(({ address, method }) => `${method} ${address}`)).toEqual([
      'status a:1',
      'status b:1',
      'status c:1',
      'manage c:1',
    ]);
  });

  it('are given more time if none responds quickly', async () => {
    let probes = 0;
    const cluster = new FakeCluster(({ method }) => {
      if (method !== 'status') return { plan: null, problems: [] };
      return ++probes <= 2 ? { ...GONE, isTimeout: true } : { clusterId: 'c1' };
    });
    const { code } = await runCommand(['node', 'undrain', '1', '--endpoint', 'a:1,b:1'], cluster);
    expect([code, probes]).toEqual([0, 4]);
  });

  it('come from QUORATE_ENDPOINTS when the command names none', async () => {
    vi.stubEnv('QUORATE_ENDPOINTS', 'a:1,b:1');
    const none = await runCommand(['status'], new FakeCluster(() => GONE));
    vi.unstubAllEnvs();
    expect([none.code, none.err]).toEqual([5, expect.stringContaining('no response from a:1, b:1 (')]);
  });

  it('have defaults if none is given, and the first that responds is used', async () => {
    const clusters: Record<string, string> = { 'b:1': 'c1', 'c:1': 'c2' };
    const cluster = new FakeCluster(({ address, method }) => {
      if (clusters[address] === undefined) return GONE;
      return method === 'status' ? { clusterId: clusters[address] } : { plan: null, problems: [] };
    });
    const defaultEndpoints = (): Promise<string[]> => Promise.resolve(['a:1', 'b:1', 'c:1']);
    const { code } = await runCommand(['node', 'undrain', '1'], cluster, {}, { defaultEndpoints });
    expect([code, cluster.asked.at(-1)]).toMatchObject([0, { address: 'b:1', method: 'manage' }]);
    const none = await runCommand(['status'], new FakeCluster(() => GONE), {}, { defaultEndpoints });
    expect(none.err).toContain('no response from a:1, b:1, c:1');
  });

  it('are named when none answers: exit code 5; a late answer is 4', async () => {
    const none = await runCommand(['status', '--endpoint', 'a:1,b:1'], new FakeCluster(() => GONE));
    expect([none.code, none.err]).toEqual([5, expect.stringContaining('no response from a:1, b:1 (')]);
    const late = await runCommand(
      ['node', 'undrain', '1'],
      new FakeCluster(() => ({ ...GONE, isTimeout: true })),
    );
    expect([late.code, late.err]).toEqual([4, expect.stringContaining('may still have taken effect; check')]);
  });
});
