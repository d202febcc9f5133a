/** Each check of the growth run fails on the evidence that it is meant to catch. */
import { expect, test } from 'vitest';

import { Prng } from '../../src/foundation/base/index.js';
import type { ShardInfo } from '../../src/foundation/ports/index.js';
import type { Reply } from '../../chaos/clients/resp-client.js';
import type { Command, RespRequest, Round } from '../../chaos/workloads/workload.js';
import {
  checkJobs,
  checkKills,
  checkPlacements,
  checkProgress,
  checkSessions,
  checkSpread,
  type JobRecord,
} from '../growth/checks.js';
import { ROLES, STAGES } from '../growth/scenario.js';
import { SessionWorkload } from '../growth/sessions.js';

test('the spread needs eight complete shards, with replicas and leaders on all nodes', () => {
  const problems = (count: number, nodes: number, voters = 3, leaders = 6): readonly string[] =>
    checkSpread(
      Array.from({ length: count }, (_, i): ShardInfo => ({
        id: i + 1,
        firstSlot: i,
        lastSlot: i,
        leader: 1 + (i % leaders),
        configurationVersion: 1,
        replicas: [0, 1, 2].map((replica) => ({
          replica,
          node: 1 + ((3 * i + replica) % nodes),
          isLearner: i === 0 && replica >= voters,
        })),
      })),
    ).problems;
  expect(problems(8, 6)).toEqual([]);
  expect(problems(7, 6)).toEqual(['the shard count is only 7']);
  expect(problems(8, 5)).toEqual(['the nodes have 5, 5, 5, 5, 4, 0 replicas']);
  expect(problems(8, 6, 2)).toEqual(['shard 1 has 2 voters']);
  expect(problems(8, 6, 3, 5)).toEqual(['the nodes lead 2, 2, 2, 1, 1, 0 shards']);
});

test('a placement must be as narrow as expected', () => {
  expect(checkPlacements([{ prefix: 'a:b:' }], ['a:b:']).problems).toEqual([]);
  expect(checkPlacements([{ prefix: 'a:' }, { database: 0, prefix: '' }], ['a:b:']).problems).toEqual([
    "a:b: isn't placed",
    'a: is placed needlessly',
    'database 0 is placed needlessly',
  ]);
});

test('lost, failed, rejected and leftover jobs are problems, and retryable errors during a kill are not', () => {
  const line = (text: string, atMs = 2_000, isFromProducer = false) => ({ text, atMs, isFromProducer });
  const good: JobRecord = {
    library: 'q',
    added: 2,
    acknowledged: 2,
    ran: new Set([0, 1]),
    repeated: new Set([1]),
    failed: new Set(),
    errorLines: [
      line('ReplyError: TRYAGAIN later'),
      line("ClusterDownError('no leader')"),
      line('a warning', 0),
    ],
    restarts: 1,
  };
  const problems = (change: Partial<JobRecord>, leftovers: string[] = []): readonly string[] =>
    checkJobs({ ...good, ...change }, leftovers, [{ fromMs: 1_000, untilMs: 5_000 }]).problems;
  expect(problems({})).toEqual([]);
  expect(problems({}, ['unacked'])).toHaveLength(1);
  const closed = 'redis.exceptions.ConnectionError: Connection closed by server.';
  expect(problems({ errorLines: [line(closed, 9_999)] })).toEqual([]);
  for (const change of [
    { errorLines: [line(closed, 2_000, true)] },
    { errorLines: [line(closed), line(closed, 10_000)] },
    { errorLines: [line('ReplyError: TRYAGAIN later', 999)] },
    { acknowledged: 1 },
    { ran: new Set([1]) },
    { failed: new Set([0]) },
    { errorLines: [line('ReplyError: ERR Script attempted to access a non local key')] },
    { errorLines: [line("ResponseError('OOM')")] },
  ])
    expect(problems(change)).toHaveLength(1);
});

test('a run fails if its kills missed, or a workload was stuck for a whole stage', () => {
  const kills = STAGES.map(() => ({ node: 1, roles: ROLES }));
  expect(checkKills(kills).problems).toEqual([]);
  expect(checkKills(kills.slice(1)).problems).toHaveLength(1);
  expect(checkKills(STAGES.map(() => ({ node: 1, roles: [] }))).problems).toHaveLength(4);
  expect(
    checkProgress([
      { a: 1, b: 1 },
      { a: 2, b: 1 },
    ]).problems,
  ).toEqual(['b made no progress in stage 2']);
});

test.each(['nothing', 'logins', 'updates', 'logouts'])(
  'the sessions notice a store that loses %s',
  (lost) => {
    const store = new Map<string, string>();
    const run = ([name, ...words]: Command): Reply => {
      const [key = '', value = ''] = words;
      if (name === 'SET' && lost !== (store.has(key) ? 'updates' : 'logins')) store.set(key, value);
      if (name === 'DEL' && lost !== 'logouts') store.delete(key);
      return name === 'MGET' ? words.map((each) => store.get(each) ?? null) : (store.get(key) ?? null);
    };
    const play = (round: Round<unknown>): void => {
      for (let step = round.next([]); step.done !== true;)
        step = round.next(
          step.value.map((request) => ({
            status: 'ok',
            reply: run((request as RespRequest).flat()),
            atNs: 0,
          })),
        );
    };
    const sessions = new SessionWorkload(100);
    const prng = new Prng(1);
    sessions.targetBytes = 16_000;
    for (let i = 0; i < 100; i++) play(sessions.round(prng));
    sessions.problems.length = 0;
    play(sessions.audit());
    expect(checkSessions(sessions, 1_000).problems.length === 0).toBe(lost === 'nothing');
    expect(checkSessions(sessions, 2_000).problems[0]).toMatch(/^they grew to only/);
  },
);
