/** `quorate status` and the list commands: how they print the cluster and its problems, as text and JSON. */
import { describe, expect, it } from 'vitest';

import type { ClusterResponse } from '../../../../src/foundation/ports/index.js';
import {
  FakeCluster,
  makeCluster,
  makeMove,
  makeNode,
  makePlan,
  replyAs,
} from '../../../support/clients/cluster-replies.js';
import { runCommand, type RanCommand } from '../../../support/clients/command-line.js';

function run(words: string[], cluster: Partial<ClusterResponse> = {}): Promise<RanCommand> {
  return runCommand(words, new FakeCluster((asked) => replyAs(makeCluster(cluster), asked)));
}

async function problemsIn(cluster: Partial<ClusterResponse>): Promise<string[]> {
  const { out } = await run(['status', '--json'], cluster);
  return (JSON.parse(out) as { problems: string[] }).problems;
}

describe('status', () => {
  it('shows nodes, shards with their leaders, and plans that run', async () => {
    const plans = [makePlan(6, { state: 'done' }), makePlan(7)];
    const { code, out } = await run(['status'], { plans });
    expect(code).toBe(0);
    expect(out).toContain(
      'cluster c1: 3 nodes, 2 shards, 3 replicas per shard, version 3, coordinated by node 2\n',
    );
    expect(out).toMatch(/^1 +up +yes +n1:1 +2 +1 +replica +100 +- +1 to 3$/m);
    expect(out).toMatch(/^2 +up +yes +n2:1 +2 +0 +leader +100/m);
    expect(out).toMatch(/^meta +- +node 2 +1, 2, 3$/m);
    expect(out).toMatch(/^2 +8192-16383 +node 3 +1, 2, 3$/m);
    expect(out).toContain('plan 7 [--------------------] 0%');
    expect(out).not.toContain('plan 6');
    expect(out).not.toContain('!');
  });

  it('lists the nodes that the queried node knows, and fails, if there is no coordinator', async () => {
    const json = JSON.stringify({ nodes: [{ id: 3, grpc: 'n3:1', state: 'up' }], unserved: [] });
    const status = { clusterId: 'c1', nodeId: 3, ready: false, missing: [], json };
    const control = new FakeCluster(({ method }) =>
      method === 'status' ? status : { code: 'SHARD_LEADER_UNKNOWN', message: 'nobody coordinates' },
    );
    const { code, out } = await runCommand(['status'], control);
    expect([code, out]).toEqual([1, expect.stringContaining('! the cluster has no coordinator')]);
    expect(out).toMatch(/^3 +yes +n3:1$/m);
    expect(JSON.parse((await runCommand(['status', '--json'], control)).out)).toMatchObject({
      health: 'degraded',
      nodes: [{ id: 3, alive: true }],
    });
  });

  describe('with slow DNS', () => {
    /** The first `calls` calls for each node's status time out during the lookup. */
    function slowDns(calls: number, cluster = makeCluster()): FakeCluster {
      const control: FakeCluster = new FakeCluster((asked) => {
        const message = `${asked.address} can't be reached: DNS doesn't answer for ${asked.address.slice(0, 2)}`;
        return /^n\d/.test(asked.address) && statusCalls(control, asked.address) <= calls
          ? { code: 'UNAVAILABLE', message, isResolving: true }
          : replyAs(cluster, asked);
      });
      return control;
    }
    const statusCalls = ({ asked }: FakeCluster, at: string): number =>
      asked.filter(({ address, method }) => address === at && method === 'status').length;

    it.each(['127.0.0.1:1', 'n1:1,n2:1'])('waits for the lookups, starting from %s', async (endpoints) => {
      expect(await runCommand(['status', '--endpoint', endpoints], slowDns(1))).toMatchObject({ code: 0 });
    });

    it('names DNS if it gives up', async () => {
      const status = (endpoints: string) =>
        runCommand(['status', '--endpoint', endpoints], slowDns(Infinity));
      expect((await status('127.0.0.1:1')).out).toContain("weren't checked; DNS doesn't answer for n1");
      expect((await status('n1:1,n2:1')).err).toContain("from n1:1, n2:1; DNS doesn't answer for n1");
    });

    it("doesn't wait longer for the name of a node that is down", async () => {
      const control = slowDns(
        1,
        makeCluster({ nodes: [1, 2, 3].map((id) => makeNode(id, { isAlive: id < 3 })) }),
      );
      await runCommand(['status', '--endpoint', '127.0.0.1:1'], control);
      expect([statusCalls(control, 'n2:1'), statusCalls(control, 'n3:1')]).toEqual([2, 1]);
    });
  });

  it("doesn't mistake a rejected user for a missing coordinator", async () => {
    const control = new FakeCluster((asked) =>
      asked.method === 'cluster'
        ? { code: 'QUOTA_EXCEEDED', message: 'too many' }
        : replyAs(makeCluster(), asked),
    );
    expect(await runCommand(['status'], control)).toMatchObject({
      out: '',
      err: expect.stringContaining('too many'),
    });
  });

  it('omits the shard list when there are many shards', async () => {
    const [meta, shard] = makeCluster().shards;
    const shards = [meta, ...Array.from({ length: 100 }, (_, i) => ({ ...shard, id: i + 1 }))] as never;
    expect((await run(['status'], { shards })).out).toContain(
      '100 shards; run quorate shard list to see them',
    );
    expect((await run(['shard', 'list'], { shards })).out.split('\n')).toHaveLength(103);
  });

  it('finds nothing wrong with a healthy cluster', async () => {
    expect(await problemsIn({})).toEqual([]);
    expect(
      await problemsIn({
        nodes: [...makeCluster().nodes, makeNode(4, { state: 'removed', isAlive: false })],
      }),
    ).toEqual([]);
  });

  it('reports a dead node once', async () => {
    const nodes = [makeNode(1), makeNode(2), makeNode(3, { isAlive: false })];
    expect(await problemsIn({ nodes })).toEqual(['node 3 (n3:1) is not responding; it has 2 replicas']);
  });

  it('shows the progress of nodes that are loading, and does not advise a restart or a recovery', async () => {
    const nodes = [makeNode(1, { isAlive: false }), makeNode(2), makeNode(3, { isAlive: false })];
    const shards = makeCluster().shards.slice(1);
    const loading = { loadedBytes: 1, totalBytes: 4, leftSeconds: 9 };
    const waitingShards = { shards: [1, 2], why: 'node 3 is loading its data (25%, about 9 s left)' };
    const control = new FakeCluster((asked) => {
      const nodeId = Number(asked.address[1]);
      const json = JSON.stringify(nodeId === 2 ? { waitingShards } : { loading });
      return asked.method === 'status'
        ? { clusterId: 'c1', nodeId, ready: false, missing: [], json }
        : replyAs(makeCluster({ nodes, shards }), asked);
    });
    const { out } = await runCommand(['status'], control);
    expect(out).toContain(`Unavailable: ${waitingShards.why}`);
    expect(out).toContain('! node 1 is loading its data (25%, about 9 s left)');
    expect(out).not.toMatch(/not responding|election|shard recover/);
  });

  it('reports a lost majority before its consequences', async () => {
    const nodes = [makeNode(1), makeNode(2, { isAlive: false }), makeNode(3, { isAlive: false })];
    const shards = makeCluster().shards.map((shard) => ({ ...shard, leader: 0 }));
    expect(await problemsIn({ nodes, shards })).toEqual([
      'most replicas of the meta group are down: no response from nodes 2, 3',
    ]);
  });

  it('names what waits for an administrator', async () => {
    const [meta, first, second] = makeCluster().shards;
    const shards = [meta, { ...first, leader: 0 }, second] as never;
    const nodes = [...makeCluster().nodes, makeNode(4, { state: 'joining' })];
    expect(await problemsIn({ shards, nodes, plans: [makePlan(7, { state: 'paused' })] })).toEqual([
      'node 4 is waiting to be admitted',
      'shard 1: no leader at the moment',
      'plan 7 (drain) is paused and waiting for an administrator',
    ]);
  });

  it('highlights problems when color is enabled', async () => {
    const control = new FakeCluster((asked) =>
      replyAs(makeCluster({ nodes: [makeNode(1), makeNode(2), makeNode(3, { isAlive: false })] }), asked),
    );
    const { out } = await runCommand(['status'], control, { emphasize: (text) => `<${text}>` });
    expect(out).toContain('<! node 3 (n3:1) is not responding');
  });
});

describe('lists', () => {
  it('are in JSON under their plural names, with booleans without `is`', async () => {
    const nodes = JSON.parse((await run(['node', 'list', '--json'])).out) as { nodes: unknown[] };
    expect(nodes.nodes[0]).toMatchObject({ id: 1, state: 'up', alive: true });
    const shards = JSON.parse((await run(['shard', 'list', '--json'])).out) as { shards: unknown[] };
    expect(shards.shards[1]).toMatchObject({
      id: 1,
      leader: 1,
      replicas: [{ node: 1, learner: false }, {}, {}],
    });
    const plans = JSON.parse((await run(['plan', 'list', '--json'], { plans: [makePlan(7)] })).out) as object;
    expect(plans).toMatchObject({
      plans: [{ id: 7, kind: 'drain', moves: [{ shard: 1, phase: 'planned' }] }],
    });
  });

  it('are tables as text', async () => {
    const moves = [makeMove(1, { phase: 'done' }), makeMove(2)];
    const { out } = await run(['plan', 'list'], { plans: [makePlan(7, { moves, note: 'asked for' })] });
    expect(out).toMatch(/^7 +drain +1 +running +1 of 2 moves +asked for$/m);
    expect((await run(['plan', 'list'])).out).toBe('no plans\n');
  });

  it('show a single item, and name an item that does not exist', async () => {
    expect((await run(['shard', 'show', '2'])).out).toMatch(
      /^shard 2: slots 8192 to 16383[^]*^3 +3 +leader$/m,
    );
    const moves = [
      makeMove(5, { phase: 'catching_up', totalBytes: 3 << 20, sentBytes: 1 << 20, entriesBehind: 9 }),
    ];
    const { out } = await run(['plan', 'show', '7'], { plans: [makePlan(7, { moves })] });
    expect(out).toMatch(/^plan 7 \(drain node 1\): running, 1 move, 3.0 MiB$/m);
    expect(out).toMatch(/^ +5 +node 1 +node 4 +catching_up +1.0 MiB of 3.0 MiB +9$/m);
    for (const words of [
      ['shard', 'show', '9'],
      ['plan', 'show', '9'],
    ]) {
      expect(await run(words)).toMatchObject({ code: 2, out: '', err: expect.stringContaining('9') });
    }
  });
});
