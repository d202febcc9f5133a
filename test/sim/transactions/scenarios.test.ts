/** Transactions across shards on whole nodes, with a fault at one chosen step (scenarios.ts). */
import { test } from 'vitest';
import { TRANSACTION_SCENARIOS as scenarios } from './scenarios.js';

test('E231 a driver that dies at any step leaves all or nothing, and no lock after 5 s', () =>
  scenarios.driverDies(1));
test('E231 locks stay for as long as the home has no majority', () => scenarios.homeLosesMajority(1));
test('E231 a lock delays only commands on its key, and what follows them on their connection', () =>
  scenarios.othersPass(1));
test('E231 a merged home is not retired until its participants have finished', () => scenarios.homeMerges(1));
test('E231 a locked key is handed over only after its transaction has finished', () =>
  scenarios.participantMerges(1));
test('E232 a transaction whose decide races a resolve is applied once or not at all', () =>
  scenarios.resolveRacesDecide(1));
test('E232 a prepare that arrives after its transaction has ended is aborted', () =>
  scenarios.latePrepare(1));
test('E233 a committed part is applied although the cluster has turned read-only', () =>
  scenarios.readOnly(1));
test('E233 a committed part is applied although the memory has filled up', () => scenarios.memoryFull(1));
test('E234 transactions in opposite key orders, with scripts between them, all complete', () =>
  scenarios.oppositeOrders(1));
test('E235 once the home has shown the new value, no read of a participant shows the old one', () =>
  scenarios.readsAfterCommit(1));
test("E231 a dead driver's waiting transactions don't take the lock in turn", () =>
  scenarios.driverDiesWithWaiters(1));
test('E231 a node that stops leaves no locks', () => scenarios.driverStops(1));
test('E234 conflicting transactions over many shards complete on a slow network', () =>
  scenarios.slowNetwork(1));
