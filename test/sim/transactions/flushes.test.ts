/** FLUSHALL and FLUSHDB on complete nodes (flush-scenarios.ts). */
import { test } from 'vitest';
import { FLUSH_SCENARIOS as scenarios } from './flush-scenarios.js';

test('no reader sees a part of a flush, or of an MSET that races with it', () =>
  scenarios.flushRacesWrites(1));
test('a flush through the proxy is atomic', () => scenarios.flushThroughProxy(1));
test('flushes stay atomic and succeed during a split and a merge', () => scenarios.flushDuringMigrations(1));
test('if its node dies at any step, a flush empties all shards or none', () =>
  scenarios.flushCoordinatorDies(1));
test("while a shard has no majority, a flush deletes nothing, and doesn't lock the other shards", () =>
  scenarios.flushWithLostShard(1));
test("a steady load of transactions doesn't starve a flush of many shards", () =>
  scenarios.flushAmongTransactions(1));
