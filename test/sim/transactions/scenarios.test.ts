/** Cross-shard transactions on complete nodes, with a fault at one chosen step (scenarios.ts). */
import { test } from 'vitest';
import { TRANSACTION_SCENARIOS as scenarios } from './scenarios.js';

test('if a coordinator dies at any step, its transaction is applied fully or not at all, and no lock remains after 5 s', () =>
  scenarios.coordinatorDies(1));
test("a new leader doesn't start the whole wait for a dead coordinator again", () =>
  scenarios.newLeaderResolves(1));
test('locks are held for as long as the primary shard has no majority', () =>
  scenarios.primaryLosesMajority(1));
test('a lock delays only the commands on its key, and later commands on their connections', () =>
  scenarios.othersPass(1));
test('a merged primary shard is not retired until its participants have finished', () =>
  scenarios.primaryMerges(1));
test('a locked key is migrated only after its transaction has finished', () =>
  scenarios.participantMerges(1));
test('a transaction whose decide races a resolve is applied once or not at all', () =>
  scenarios.resolveRacesDecide(1));
test('a prepare that arrives after its transaction has ended is aborted', () => scenarios.latePrepare(1));
test('a committed part is applied although the cluster has become read-only', () => scenarios.readOnly(1));
test('a committed part is applied although the memory has filled up', () => scenarios.memoryFull(1));
test('transactions in opposite key orders, with scripts between them, all complete', () =>
  scenarios.oppositeOrders(1));
test('once the primary shard has returned the new value, no read on a participant returns the old value', () =>
  scenarios.readsAfterCommit(1));
test("a dead coordinator's waiting transactions don't take the lock in turn", () =>
  scenarios.coordinatorDiesWithWaiters(1));
test("a transaction that has timed out doesn't take the lock that it waited for", () =>
  scenarios.waiterTimesOut(1));
test('a transaction is tried again if the outcome of a prepare is lost before the deadline', () =>
  scenarios.coordinatorDiskStalls(1));
test('a node that stops leaves no locks', () => scenarios.coordinatorStops(1));
test('conflicting transactions over many shards complete on a slow network', () => scenarios.slowNetwork(1));
test("a stream of slow transactions doesn't keep a split from sealing its shard", () =>
  scenarios.splitAmongSlowTransactions(1));
