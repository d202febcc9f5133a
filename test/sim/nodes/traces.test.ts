/** Command spans on three nodes in simulated time. They show where a command went, and in which stage it waited. */
import { expect, test } from 'vitest';
import {
  createTracer,
  SPANS_OF_REQUEST_MAX,
  type EndedSpan,
} from '../../../src/adapters/telemetry/tracer.js';
import { drawTree } from '../../support/clients/otlp-receiver.js';
import { askRedis } from '../clients/resp-call.js';
import { keysOf } from '../clients/shard-keys.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';
import { PlainWorld } from '../worlds/plain-world.js';

const WRITE = 'apply, batch, commit, fsync, replicate, replicate';
const EXPORT_MS = 3_000;

type NodeSpan = EndedSpan & { readonly node: unknown };

/** A cluster whose nodes trace every request. */
function tracedCluster(shards = 1, create: CreateSimNode = nodeUnderTest(null)) {
  const spans: NodeSpan[] = [];
  const world = new PlainWorld(shards, 66, {
    createNode: (ports, ...rest) => {
      const tracer = createTracer(
        { sampleRatio: 1 },
        {
          ...ports,
          exportSpans: (ended, node, done) => {
            spans.push(...ended.map((span) => ({ ...span, node: node['quorate.node'] })));
            ports.timers.soon(() => done(null));
          },
        },
      );
      return create({ ...ports, tracer }, ...rest);
    },
  });
  world.run(10_000); // until the leaders are spread
  const leader = world.leaderOf(1);
  const followers = world.cluster.machines.filter((machine) => machine !== leader) as [Machine, Machine];
  /** Runs one command, and returns its trace. */
  const trace = (via: Machine, ...words: string[]): string => {
    spans.length = 0;
    askRedis(world, via, words);
    world.run(EXPORT_MS);
    expect(new Set(spans.map(({ traceId }) => traceId)).size).toBeLessThan(2);
    expect(JSON.stringify(spans)).not.toContain('secret');
    return drawTree(spans, '');
  };
  const named = (name: string): NodeSpan => spans.find((span) => span.name === name) as NodeSpan;
  return { world, spans, leader, followers, trace, named };
}

test('O1 a write has a span for each stage, on the node that received it and on the leader', () => {
  const { spans, leader, followers, trace, named } = tracedCluster();
  expect(trace(leader, 'SET', 'secret', 'secret')).toBe(`set(reply, route(${WRITE}))`);
  expect(trace(followers[0], 'SET', 'secret', 'secret')).toBe(
    `set(reply, route(forward(forwarded(${WRITE}))))`,
  );
  expect([named('forward').node, named('apply').node]).toEqual([followers[0].nodeId, leader.nodeId]);
  const acks = spans.filter(({ name }) => name === 'replicate');
  expect(new Set(acks.map(({ attributes }) => attributes['quorate.peer.node']))).toEqual(
    new Set(followers.map(({ nodeId }) => nodeId)),
  );
  const [batch, commit, apply, whole] = [named('batch'), named('commit'), named('apply'), named('forwarded')];
  const firstAckMs = Math.min(...acks.map(({ endMs }) => endMs));
  const times = [
    whole.startMs,
    batch.startMs,
    batch.endMs,
    commit.startMs,
    firstAckMs,
    commit.endMs,
    apply.startMs,
    apply.endMs,
    whole.endMs,
  ];
  expect(times).toEqual(times.toSorted((a, b) => a - b));
  expect(Math.min(firstAckMs, named('fsync').endMs)).toBeGreaterThan(batch.endMs);
});

test('O1 reads and errors are traced, but commands that a node handles locally are not', () => {
  const { leader, followers, trace } = tracedCluster();
  expect(trace(followers[0], 'GET', 'secret')).toBe('get(reply, route(read, read index))');
  trace(leader, 'SET', 'secret', 'secret');
  expect(trace(leader, 'INCR', 'secret')).toBe(`incr!ERR(reply, route(${WRITE}))`);
  expect(trace(leader, 'PING')).toBe('');
});

test('O1 a write without a majority shows that it waited for the commit', () => {
  const { world, leader, followers, trace, named } = tracedCluster();
  for (const follower of followers) world.cluster.pause(follower);
  expect(trace(leader, 'SET', 'k', 'v')).toBe(
    'set!OUTCOMEUNKNOWN(reply, route!OUTCOME_UNKNOWN(batch, commit, fsync))',
  );
  expect(named('commit').endMs).toBe(named('route').endMs);
});

test('O1 a write whose leader is lost shows both the failed and the successful attempt', () => {
  const { world, leader, followers, trace } = tracedCluster();
  trace(followers[0], 'SET', 'k', 'v');
  world.cluster.crash(leader, 'power');
  const tree = trace(followers[0], 'SET', 'k', 'w');
  expect(tree).toMatch(/^set\(reply, route\(.*forward!UNAVAILABLE/);
  expect(tree).toMatch(/apply, batch, commit, .*fsync, replicate/);
});

test('O2 a command for very many shards has a limited number of spans', () => {
  const shards = 160;
  const { spans, leader, trace } = tracedCluster(shards);
  const keys = Array.from({ length: shards }, (_, i) => keysOf(i + 1, shards, 1)).flat();
  expect(trace(leader, 'DEL', ...keys)).toMatch(/^del\(route/);
  expect(spans.filter(({ node }) => node === leader.nodeId)).toHaveLength(SPANS_OF_REQUEST_MAX);
});
