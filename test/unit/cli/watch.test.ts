/**
 * `--watch` and `top`, Ctrl-C during a cluster operation, readers that close the pipe, and endpoints of two clusters.
 */
import { describe, expect, it } from 'vitest';

import { describeLoads, loadOf } from '../../../src/cli/commands/top.js';
import { MetricsPage } from '../../../src/operations/metrics-page.js';
import {
  FakeCluster,
  makeCluster,
  makeNode,
  replyAs,
  makePlan,
} from '../../support/clients/cluster-replies.js';
import { runCommand } from '../../support/clients/command-line.js';

/** A reader that closes after this many refreshes. */
function readerOf(looks: number): () => boolean {
  return () => looks-- > 0;
}

describe('--watch', () => {
  it('prints a line of JSON for each output, until the reader is gone', async () => {
    const control = new FakeCluster((asked) => replyAs(makeCluster(), asked));
    const { code, out } = await runCommand(
      ['status', '--watch', '--json'],
      control,
      {},
      { hasReader: readerOf(3) },
    );
    const lines = out.trimEnd().split('\n');
    expect([code, lines.length]).toEqual([0, 3]);
    expect(JSON.parse(lines[2] ?? '')).toMatchObject({ clusterId: 'c1', problems: [] });
  });

  it('redraws the screen on a terminal, and keeps the last output while there is no response', async () => {
    let asked = 0;
    const control = new FakeCluster(() =>
      asked++ === 1 ? { code: 'UNAVAILABLE', message: 'gone' } : { ...makeCluster(), plans: [] },
    );
    const drawn: string[][] = [];
    const screen = { draw: (lines: readonly string[]) => void drawn.push([...lines]) };
    const { code, out } = await runCommand(
      ['plan', 'list', '--watch'],
      control,
      { screen },
      { hasReader: readerOf(3) },
    );
    expect([code, out]).toEqual([0, '']);
    expect(drawn).toEqual([['no plans'], ['no response: gone', 'no plans'], ['no plans']]);
  });

  it('fails immediately if the first refresh fails', async () => {
    const control = new FakeCluster(() => ({ code: 'UNAVAILABLE', message: 'gone' }));
    expect((await runCommand(['plan', 'list', '--watch'], control)).code).toBe(5);
  });

  it('exits cleanly on Ctrl-C, even while it waits for a response', async () => {
    const deaf = { call: () => undefined };
    const onInterrupt = (listener: () => void): (() => void) => {
      queueMicrotask(listener);
      return () => undefined;
    };
    expect((await runCommand(['plan', 'list', '--watch'], deaf, { onInterrupt })).code).toBe(0);
  });
});

describe('Ctrl-C', () => {
  it.each([
    ['verify', 'finish the comparison'],
    ['checkpoint', 'finish the checkpoints'],
  ])('in shard %s reports what continues in the background', async (command, what) => {
    const deaf = { call: () => undefined };
    let isForgotten = false;
    const onInterrupt = (listener: () => void): (() => void) => {
      queueMicrotask(listener);
      return () => void (isForgotten = true);
    };
    const { code, err } = await runCommand(['shard', command, '5'], deaf, { onInterrupt });
    expect(code).toBe(4);
    expect(err).toContain(what);
    expect(err).toContain(`next: run \`quorate shard ${command} 5\``);
    expect(isForgotten).toBe(true);
  });
});

describe('Ctrl-C during a request that changes the cluster', () => {
  it.each([
    ['init', 'creates the cluster once there are enough'],
    ['rebalance', 'may still carry out the request'],
    ['shard transfer 5', 'may still carry out the request'],
  ])('in %s reports the possible outcome', async (words, what) => {
    const deaf = { call: () => undefined };
    const onInterrupt = (listener: () => void): (() => void) => {
      queueMicrotask(listener);
      return () => undefined;
    };
    const command = [...words.split(' '), '--endpoint', 'a:1'];
    const { code, err } = await runCommand(command, deaf, { onInterrupt });
    expect([code, err]).toEqual([4, expect.stringContaining(what)]);
    expect(err).toMatch(/next: (run )?`quorate status --endpoint a:1`/);
  });
});

describe('an endpoint', () => {
  it('that responds late to a read-only request has changed nothing', async () => {
    const late = (words: string[]): ReturnType<typeof runCommand> =>
      runCommand(words, new FakeCluster(() => ({ code: 'UNAVAILABLE', message: 'late', isTimeout: true })));
    const looked = await late(['node', 'list']);
    expect([looked.code, looked.err]).toEqual([4, expect.stringContaining('next: nothing was changed')]);
    expect((await late(['node', 'undrain', '1'])).err).toContain('may still have taken effect; check');
  });

  it('that switches clusters between two responses is not trusted', async () => {
    let looks = 0;
    const control = new FakeCluster(() =>
      makeCluster({ clusterId: looks++ === 0 ? 'c1' : 'c2', plans: [makePlan(7)] }),
    );
    const { code, err } = await runCommand(['plan', 'show', '7', '--wait', '--endpoint', 'a:1'], control);
    expect([code, err]).toEqual([3, expect.stringContaining('a:1 now belongs to cluster c2')]);
  });
});

describe('a narrow terminal', () => {
  const cluster = makeCluster({ nodes: [makeNode(1), makeNode(2), makeNode(3, { isAlive: false })] });

  it('gets the first columns of tables, and whole sentences', async () => {
    const { out } = await runCommand(['status'], new FakeCluster((asked) => replyAs(cluster, asked)), {
      width: 30,
    });
    const lines = out.split('\n');
    expect(lines).toContain('node  state  alive  address …');
    expect(lines).toContain('! node 3 (n3:1) is not responding; it has 2 replicas');
  });

  it('gets wrapped sentences when the screen is redrawn', async () => {
    const drawn: string[] = [];
    const tty = { width: 30, screen: { draw: (lines: readonly string[]) => void drawn.push(...lines) } };
    await runCommand(['status', '--watch'], new FakeCluster((asked) => replyAs(cluster, asked)), tty, {
      hasReader: readerOf(1),
    });
    expect(drawn).toContain('! node 3 (n3:1) is not');
    expect(drawn).toContain('  responding; it has 2');
    expect(Math.max(...drawn.map((line) => line.length))).toBeLessThanOrEqual(30);
  });
});

describe('several endpoints', () => {
  const clusters: Readonly<Record<string, string>> = { 'a:1': 'c1', 'b:1': 'c2', 'c:1': '', 'd:1': 'c1' };
  const control = (): FakeCluster =>
    new FakeCluster(({ method, address }) =>
      method === 'status' ? { clusterId: clusters[address] } : makeCluster(),
    );

  it('of different clusters are rejected by name, and nothing is done', async () => {
    const asked = control();
    const { code, err } = await runCommand(['node', 'undrain', '1', '--endpoint', 'c:1,a:1,b:1'], asked);
    expect(code).toBe(3);
    expect(err).toContain('different clusters: a:1 in c1, b:1 in c2');
    expect(asked.planRequests).toEqual([]);
  });

  it('of one cluster are queried in order, with nodes that wait for a cluster last', async () => {
    const asked = control();
    expect((await runCommand(['node', 'list', '--endpoint', 'c:1,d:1,a:1'], asked)).code).toBe(0);
    expect(asked.asked.at(-1)).toMatchObject({ address: 'd:1', method: 'cluster' });
  });
});

describe('top', () => {
  const page = (gets: number, fast: number): MetricsPage =>
    new MetricsPage(
      [
        `quorate_requests_total{operation="get",outcome="ok"} ${gets}`,
        `quorate_requests_total{operation="set",outcome="ok"} 7`,
        `quorate_request_duration_seconds_bucket{operation="get",le="0.001"} ${fast}`,
        `quorate_request_duration_seconds_bucket{operation="get",le="0.01"} ${gets}`,
        `quorate_request_duration_seconds_bucket{operation="get",le="+Inf"} ${gets}`,
        'quorate_cache_bytes{shard="1"} 1000',
        'quorate_cache_overhead_bytes 200',
        `process_cpu_seconds_total ${gets / 200}`,
        `process_resident_memory_bytes ${190 * 2 ** 20}`,
        `quorate_resident_memory_limit_bytes ${512 * 2 ** 20}`,
        'quorate_raft_replication_lag_entries{shard="1",replica="2"} 3',
        'quorate_raft_replication_lag_entries{shard="1",replica="3"} 9',
      ].join('\n'),
    );

  it('covers only the time between two pages', () => {
    const before = { atMs: 1000, metrics: page(1000, 0) };
    const load = loadOf(1, 2, before, { atMs: 3000, metrics: page(1200, 150) });
    expect(load).toMatchObject({ operationsPerSecond: 100, p50Ms: 1, p99Ms: 10, leaders: 2, lagEntries: 9 });
    expect(describeLoads([1], [load])[1]).toMatch(/ 50% .* 190(\.0)? MiB of 512(\.0)? MiB /);
    expect(load.dataBytes).toBe(1200);
    const restarted = loadOf(1, 2, before, { atMs: 3000, metrics: page(5, 5) });
    expect(restarted).toMatchObject({ operationsPerSecond: 0, cpuCores: null });
  });

  it('shows the key figures within 40 columns, and names unresponsive nodes', () => {
    const load = loadOf(1, 2, { atMs: 0, metrics: page(0, 0) }, { atMs: 1000, metrics: page(123_456, 0) });
    const lines = describeLoads([1, 2], [load]).map((line) => line.slice(0, 40));
    expect(lines[0]).toMatch(/^node +ops\/s +p99 +leads +lag/);
    expect(lines[1]).toMatch(/^1 +123456 +10 ms +2 +9/);
    expect(lines[2]).toMatch(/^2 +no response/);
  });

  it('refreshes once per second', async () => {
    let gets = 0;
    const control = new FakeCluster(({ method }) =>
      method === 'nodeLoad'
        ? { metricsPage: `quorate_requests_total{operation="get"} ${(gets += 50)}` }
        : makeCluster({ nodes: [makeNode(1), makeNode(2, { isAlive: false })] }),
    );
    const deps = { hasReader: readerOf(2) };
    const { code, out } = await runCommand(['top', '--json'], control, {}, deps);
    const looks = out
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as unknown);
    expect([code, looks]).toEqual([
      0,
      [
        expect.objectContaining({ nodes: [expect.objectContaining({ id: 1, operationsPerSecond: 50 })] }),
        expect.objectContaining({ nodes: [expect.objectContaining({ id: 1, operationsPerSecond: 50 })] }),
      ],
    ]);
  });
});
