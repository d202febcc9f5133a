/** `quorate doctor`: each problem is reported once, with the command that fixes it. */
import { describe, expect, it } from 'vitest';

import { MACHINE_LABEL } from '../../../src/foundation/base/index.js';
import { diagnose } from '../../../src/operations/doctor.js';
import type { Facts, NodeFacts } from '../../../src/operations/findings/facts.js';
import { MetricsPage } from '../../../src/operations/metrics-page.js';
import type { NodeInfo, StatusResponse } from '../../../src/foundation/ports/index.js';
import {
  FakeCluster,
  makeCluster,
  makeNode,
  makePlan,
  replyAs,
} from '../../support/clients/cluster-replies.js';
import { runCommand } from '../../support/clients/command-line.js';

const SOUND_PAGE = 'quorate_disk_free_bytes 1000\nquorate_disk_reserve_bytes 100\n';

/** The node has a replica of each group. Its log position is derived from the node id. */
function makeStatus(nodeId: number, more: Partial<StatusResponse> = {}): StatusResponse {
  const configuration = { voters: [1, 2, 3], homes: [1, 2, 3].map((id) => ({ replica: id, node: id })) };
  const replicas = [0, 1, 2].map((group) => ({
    group,
    replica: nodeId,
    lastIndex: 10 * nodeId,
    suspect: null,
    configuration,
  }));
  return { clusterId: 'c1', nodeId, ready: true, missing: [], json: JSON.stringify({ replicas }), ...more };
}

function makeFacts(page = '', more: Partial<Facts> = {}): Facts {
  const nodes = [1, 2, 3].map((id): NodeFacts => ({
    id,
    address: `n${id}:1`,
    status: makeStatus(id),
    metrics: new MetricsPage(id === 2 ? `${SOUND_PAGE}${page}` : SOUND_PAGE),
  }));
  return {
    clusterId: 'c1',
    cluster: makeCluster(),
    nodes,
    advice: [],
    stuck: [],
    unchecked: [],
    settings: new Map(),
    ...more,
  };
}

/** The findings and their suggested commands. */
function found(facts: Facts): string[] {
  return diagnose(facts).map(({ severity, what, commands }) =>
    [`${severity}: ${what}`, ...commands].join(' | '),
  );
}

function silent(facts: Facts, ...ids: number[]): NodeFacts[] {
  return facts.nodes.map((node) => (ids.includes(node.id) ? { ...node, status: null, metrics: null } : node));
}

/** The facts if the statuses of nodes 1, 2, … have these fields. */
function withReports(...reports: readonly object[]): Facts {
  const facts = makeFacts();
  const nodes = facts.nodes.map((node, i) => ({
    ...node,
    status: makeStatus(node.id, { json: JSON.stringify(reports[i] ?? {}) }),
  }));
  return { ...facts, nodes };
}

describe('addresses', () => {
  const problem = "--join h:1 can't be reached: connection refused, no process listens there";
  const at2 = (more: Partial<StatusResponse>): Facts => {
    const facts = makeFacts();
    const status = makeStatus(2, { ...more, json: JSON.stringify({ addressProblems: [problem] }) });
    return { ...facts, nodes: facts.nodes.map((node) => (node.id === 2 ? { ...node, status } : node)) };
  };

  it('are reported once if no node answers there', () => {
    expect(found(at2({}))).toEqual([`notice: node 2: ${problem}`]);
    expect(found(at2({ ready: false, missing: [problem] }))).toEqual([`problem: node 2: ${problem}`]);
  });

  it("are reported once for all nodes, unless they are a member's", () => {
    const addressProblems = [problem, problem.replace('h:1', 'n3:1')];
    expect(found(withReports({ addressProblems }, { addressProblems }))).toEqual([
      `notice: nodes 1, 2: ${problem}`,
    ]);
  });
});

describe('the cluster', () => {
  it('is healthy when nothing is missing', () => {
    expect(found(makeFacts())).toEqual([]);
  });

  it('reports a dead node once, and not again for its missing responses', () => {
    const cluster = makeCluster({ nodes: [makeNode(1), makeNode(2), makeNode(3, { isAlive: false })] });
    const facts = makeFacts('', { cluster });
    expect(found({ ...facts, nodes: silent(facts, 3) })).toEqual([
      'problem: node 3 (n3:1) is not responding; it has 2 replicas | quorate node remove 3',
    ]);
  });

  it('distinguishes a running node with a broken connection from a dead one', () => {
    const deaf = makeNode(2, { unreachableFrom: [1, 3] });
    const facts = makeFacts('', { cluster: makeCluster({ nodes: [makeNode(1), deaf, makeNode(3)] }) });
    expect(found(facts)).toEqual(["problem: node 2 is running, but nodes 1, 3 can't reach it"]);
    const missed = makeNode(2, { isAlive: false });
    const cluster = makeCluster({ nodes: [makeNode(1), missed, makeNode(3)], coordinator: 3 });
    expect(found(makeFacts('', { cluster }))).toContain(
      "problem: node 2 is running, but node 3 can't reach it",
    );
  });

  it('reports a node that keeps going down', () => {
    const nodes = [makeNode(1), makeNode(2), makeNode(3, { isFlapping: true })];
    expect(found(makeFacts('', { cluster: makeCluster({ nodes }) }))).toEqual([
      "notice: node 3 has been down so often that rebalancing won't move replicas to it for an hour | quorate rebalance",
    ]);
  });

  it('recovers a lost shard from the most up-to-date live replica', () => {
    const replicas = [3, 4, 5].map((node) => ({ replica: node, node, isLearner: false }));
    const [meta, first, second] = makeCluster().shards;
    const nodes = [1, 2, 3]
      .map((id) => makeNode(id))
      .concat([4, 5].map((id) => makeNode(id, { isAlive: false })));
    const cluster = makeCluster({ shards: [meta, { ...first, replicas }, second] as never, nodes });
    expect(found(makeFacts('', { cluster }))).toContain(
      'problem: shard 1: too few replicas are alive for a quorum | quorate shard recover 1 --from 3 --dry-run',
    );
  });

  it('without a coordinator, distinguishes an election from a lost majority', () => {
    const facts = makeFacts('', { cluster: null });
    expect(found({ ...facts, nodes: silent(facts, 3) })).toEqual([
      'problem: the cluster has no coordinator at the moment | quorate doctor',
    ]);
    const lost = makeCluster({ nodes: [1, 2, 3].map((id) => makeNode(id, { isAlive: id === 1 })) });
    for (const cluster of [null, lost])
      expect(found({ ...facts, cluster, nodes: silent(facts, 2, 3) })).toEqual([
        'problem: most replicas of the meta group are down: no response from nodes 2, 3 | quorate recover-meta --data DIR',
      ]);
  });

  it('names two nodes that both coordinate, and nodes that differ for a moment', () => {
    const said = (...coordinators: number[]): string[] => {
      const facts = makeFacts();
      const nodes = facts.nodes.map((node, i): NodeFacts => {
        const json = JSON.stringify({ coordinator: coordinators[i] });
        return { ...node, status: makeStatus(node.id, { json }) };
      });
      return found({ ...facts, nodes });
    };
    expect(said(1, 1, 0)).toEqual([]);
    expect(said(1, 2, 2)).toEqual([
      expect.stringMatching(
        /^problem: node 1 and node 2 are both acting as coordinator.*node 2 according to nodes 2, 3/,
      ),
    ]);
    expect(said(1, 1, 2)).toEqual([
      expect.stringMatching(/^notice: nodes disagree about which node is the coordinator/),
    ]);
  });

  it('reports what waits for an administrator, and unusual settings', () => {
    const nodes = [1, 2].map((id) => makeNode(id, { versions: { min: 1, max: 4 } }));
    const cluster = makeCluster({
      nodes: [...nodes, makeNode(3, { state: 'drained' }), makeNode(4, { state: 'joining' })],
      plans: [makePlan(7, { state: 'paused' })],
    });
    const settings = new Map([
      ['repair.afterMs', 'off'],
      ['rebalance', 'manual'],
    ]);
    expect(found(makeFacts('', { cluster, settings }))).toEqual([
      'problem: node 4 is waiting to be admitted | quorate node add 4',
      'problem: plan 7 (drain) is paused and waiting for an administrator | quorate plan resume 7',
      'notice: node 3 is drained | quorate node undrain 3',
      'notice: the cluster is at version 3, but some nodes support version 4 | quorate upgrade status',
      'notice: each shard should have 3 replicas, but the cluster has only 2 nodes',
      'notice: automatic repair is off, so the replicas of a node that stays down are not rebuilt elsewhere | quorate config reset repair.afterMs',
      'notice: automatic rebalancing is off, so replicas are not moved to even out the load | quorate rebalance',
    ]);
  });
});

describe('a node', () => {
  it.each([
    [
      'quorate_disk_free_bytes -950',
      'problem: node 2 is rejecting writes: only 50 B of disk space is free, which is less than its reserve of 100 B',
    ],
    [
      'quorate_disk_free_bytes -850',
      'problem: node 2: only 150 B of disk space is free; it will reject writes when less than 100 B is free',
    ],
    ['quorate_log_write_stalled 1', 'problem: node 2: its disk is not responding | quorate node drain 2'],
    [
      'quorate_suspect_replicas 2',
      'problem: node 2: 2 replicas may have lost acknowledged writes | quorate shard list',
    ],
    [
      'quorate_replication_lag_seconds{shard="1",replica="3"} 31',
      'problem: node 3 is more than 30 s behind the leader in 1 shard | quorate node show 3',
    ],
    [
      'quorate_log_sync_disabled 1',
      'notice: node 2: `log.sync` is false, so a power failure can lose acknowledged writes',
    ],
    [
      'quorate_event_loop_delay_seconds{quantile="0.99"} 0.3',
      'notice: node 2: its event loop is delayed by more than 200 ms',
    ],
  ])('%s', (line, what) => {
    expect(found(makeFacts(line))).toEqual([what]);
  });

  it('must be replaced when its disk fails its checks again, which is reported once with the next step', () => {
    const said = (diskFailures: number, ...states: NodeInfo['state'][]): string[] => {
      const nodes = states.map((state, i) => makeNode(i + 1, { state }));
      const facts = makeFacts('', { cluster: makeCluster({ nodes }) });
      const status = makeStatus(2, { json: JSON.stringify({ diskFailures, recent: { corruptRecords: 1 } }) });
      return diagnose({
        ...facts,
        nodes: facts.nodes.map((node) => (node.id === 2 ? { ...node, status } : node)),
      }).flatMap(({ what, next, commands }) =>
        what.includes('disk') ? [[what, next, ...commands].join(' | ')] : [],
      );
    };
    const again = 'node 2: its disk failed its checks 2 times within a week';
    expect(said(1, 'up', 'up', 'up', 'up')).toEqual([expect.stringContaining('returned corrupt data')]);
    expect(said(2, 'up', 'up', 'up', 'up')).toEqual([
      `${again} | drain the node and replace the disk | quorate node drain 2`,
    ]);
    expect(said(2, 'up', 'up', 'up')).toEqual([
      `${again} | start another node with --join, then drain the node and replace the disk | quorate node drain 2`,
    ]);
    expect(said(2, 'up', 'draining', 'up', 'up')).toEqual([
      `${again} | its replicas are moving to other nodes; replace the disk afterward | quorate plan list`,
    ]);
    expect(said(2, 'up', 'drained', 'up', 'up')).toEqual([
      expect.stringMatching(/it has been drained\. Remove it from the cluster.* \| quorate node remove 2$/),
    ]);
  });

  it('has slow log writes when one in a hundred is slow', () => {
    const said = (slowLogWrites: number, logWrites: number): string[] =>
      found(withReports({ recent: { slowLogWrites, logWrites } }));
    expect([...said(10, 1000), ...said(2, 2)]).toEqual([]);
    expect(said(11, 1000)).toEqual([expect.stringContaining('longer than 100 ms')]);
  });

  it('is reported for clock skew when its clock is the outlier', () => {
    const off = (...ahead: number[]): string =>
      ahead.map((seconds, i) => `quorate_clock_offset_seconds{peer="${i}"} ${seconds}`).join('\n');
    expect(found(makeFacts(off(0.01, 0.9)))).toEqual([]);
    expect(found(makeFacts(off(0.4, 0.41)))).toEqual([
      expect.stringContaining('node 2: its clock is 400 ms behind'),
    ]);
    expect(found(makeFacts(off(-0.4, -0.4)))).toEqual([expect.stringContaining('400 ms ahead of')]);
  });

  it('may be the wrong node, not ready, or unreachable from here', () => {
    const facts = makeFacts();
    const withStatus = (status: StatusResponse | null): Facts => ({
      ...facts,
      nodes: facts.nodes.map((node) => (node.id === 2 ? { ...node, status } : node)),
    });
    expect(found(withStatus(makeStatus(2, { clusterId: 'c2' })))).toEqual([
      'problem: node 2 should be at n2:1, but the node there belongs to cluster c2 | quorate node remove 2',
    ]);
    expect(found(withStatus(makeStatus(2, { ready: false, missing: ['no leader for shard 1'] })))).toEqual([
      'problem: node 2 is not ready: no leader for shard 1 | quorate node show 2',
    ]);
    expect(found(withStatus(null))).toEqual([
      "unknown: node 2 (n2:1) didn't respond to this machine, so it wasn't checked | quorate node show --endpoint n2:1",
    ]);
    expect(found(withStatus(makeStatus(1)))).toEqual(found(withStatus(null)));
  });
});

describe('servers with several processes', () => {
  const clusterOf = (replicas: number, ...machines: string[]): Facts['cluster'] =>
    makeCluster({
      replicas,
      nodes: machines.map((name, i) =>
        makeNode(i + 1, { labels: [`${MACHINE_LABEL}${name}`], isAlive: name !== 'lost' }),
      ),
    });
  const adviceOn = (kind: string, facts: Facts): string[] =>
    diagnose(facts).flatMap((finding) => (finding.kind === kind ? finding.next : []));

  it('count once when more replicas are advised', () => {
    expect(adviceOn('too_few_replicas', makeFacts('', { cluster: clusterOf(1, 'a', 'a', 'a') }))).toEqual([
      expect.stringMatching(/^start more servers with --join/),
    ]);
    expect(adviceOn('too_few_replicas', makeFacts('', { cluster: clusterOf(1, 'a', 'b', 'c') }))).toEqual([
      expect.stringMatching(/^there are enough nodes/),
    ]);
    expect(adviceOn('too_few_nodes', makeFacts('', { cluster: clusterOf(3, 'a', 'a', 'b') }))).toHaveLength(
      1,
    );
  });

  it('need a replacement before they are removed, unless enough other servers remain', () => {
    const needsReplacement = (...others: string[]): boolean[] => {
      const cluster = clusterOf(3, 'a', 'b', 'lost', 'lost', ...others);
      const facts = makeFacts('', { cluster, nodes: silent(makeFacts(), 3) });
      return adviceOn('node_down', facts).map((next) => next.includes('start a replacement'));
    };
    expect(needsReplacement('a', 'b')).toEqual([true, true]);
    expect(needsReplacement('c')).toEqual([false, false]);
  });

  it('need no replacement for one lost process', () => {
    const nodes = ['a', 'b', 'c', 'c'].map((name, i) =>
      makeNode(i + 1, { labels: [`${MACHINE_LABEL}${name}`], isAlive: i !== 2 }),
    );
    const facts = makeFacts('', { cluster: makeCluster({ nodes }), nodes: silent(makeFacts(), 3) });
    expect(adviceOn('node_down', facts)).toEqual([expect.stringMatching(/permanently lost, remove node 3$/)]);
  });
});

describe('the command', () => {
  const run = (isAlive: boolean, ...words: string[]): ReturnType<typeof runCommand> => {
    const nodes = [makeNode(1), makeNode(2), makeNode(3, { isAlive })];
    const control = new FakeCluster((asked) => replyAs(makeCluster({ nodes }), asked));
    return runCommand(['doctor', '--endpoint', 'n1:1', ...words], control);
  };

  it('exits with 0 if nothing is wrong, and otherwise with 1 and ready-to-run commands', async () => {
    expect(await run(true)).toMatchObject({
      code: 0,
      out: 'All nodes and shards are healthy\n\nchecked 3 nodes in cluster c1: no problems found\n',
    });
    const ill = await run(false);
    expect(ill.code).toBe(1);
    expect(ill.out).toContain('! node 3 (n3:1) is not responding');
    expect(ill.out).toContain('\n      quorate node remove 3 --endpoint n1:1\n');
  });

  it('reports the same in machine-readable form', async () => {
    const { code, out } = await run(false, '--json');
    expect(code).toBe(1);
    expect(JSON.parse(out)).toMatchObject({
      healthy: false,
      findings: [{ severity: 'problem', commands: ['quorate node remove 3 --endpoint n1:1'] }],
    });
  });
});

it.each([
  ['replicas_behind', 'replication_lag_seconds{shard="1",replica="3"}', 30],
  ['loop_slow', 'event_loop_delay_seconds{quantile="0.99"}', 0.2],
  ['clock_skew', 'clock_offset_seconds', 0.25],
])('%s is reported only above its threshold', (kind, metric, threshold) => {
  const found = (value: number): string =>
    JSON.stringify(diagnose(makeFacts(`quorate_${metric} ${value}\n`)));
  expect(found(threshold)).not.toContain(kind);
  expect(found(threshold * 1.1)).toContain(kind);
});

it('advises a split instead of more memory for a shard at its size limit, before lesser problems', () => {
  const facts = makeFacts('quorate_erasure_overdue_seconds 5\n');
  const fullShards = [{ shard: 2, limit: 'size', isClusterLimit: false, isNodeFull: false }];
  const nodes = facts.nodes.map((node) => ({
    ...node,
    status: makeStatus(node.id, { json: JSON.stringify({ fullShards }) }),
  }));
  expect(found({ ...facts, nodes })).toEqual([
    'problem: the cluster is rejecting writes: shard 2 reached the size limit of 3.5 GiB | quorate shard split 2',
    expect.stringContaining('quorate erase'),
  ]);
});
