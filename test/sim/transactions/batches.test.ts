/** Batches of cross-shard transactions on complete nodes (batch-scenarios.ts). */
import { test } from 'vitest';
import { BATCH_SCENARIOS as scenarios } from './batch-scenarios.js';

test('with 64 clients on 16 shards, batches at least halve the log entries of an MSET, and an MGET needs none', () =>
  scenarios.logEntries(1));
test('transactions and scripts on the same keys share batches, with their own replies, times and random numbers', () =>
  scenarios.hotKeys(1));
test("a request that fails, never ends or has a huge reply doesn't affect the others in its batch", () =>
  scenarios.failingMembers(1));
test("a request that waits for a lock doesn't hold up the others in its batch", () =>
  scenarios.memberMeetsLock(1));
test("a request whose shard is down doesn't fail the others in its batch", () =>
  scenarios.memberLosesShard(1));
test('if a leader dies during a batch, each request runs once and gets its reply', () =>
  scenarios.batchLosesLeader(1));
test("the requests of a batch whose outcome is unknown time out, and aren't tried again", () =>
  scenarios.batchStaysInDoubt(1));
test('a blocked client is served between a cross-shard push and a pipelined removal', () =>
  scenarios.pipelineServesBlocked(1));
test('X11 a pipeline that mixes cross-shard and single-shard writes waits only for its commits', () =>
  scenarios.mixedPipeline(1));
test("requests on the same keys stay in batches while they wait for other nodes' batches", () =>
  scenarios.hotKeysOnSlowNetwork(1));
test('if the keys stay locked, each request gets the error that it would get alone', () =>
  scenarios.sameKeysStayLocked(1));
