/**
 * Scripted attacks on leases and witnesses (docs/design/reads.md#linearizable-reads), on the consensus core alone. Each ends
 * with a stale read, or a failed expectation, if one condition is missing. Random schedules rarely produce these orders
 * of events. The checkers are those of the `core` arena. In every scenario, replica 1 starts as the leader.
 */
import { equal } from 'node:assert/strict';

import { assert, must } from '../../../src/foundation/base/index.js';
import type { MembershipChange } from '../../../src/replication/raft/index.js';
import { makeMessage } from '../../support/raft/builders.js';
import {
  HEARTBEAT_MS,
  isType,
  LeaseStage,
  PROMISE_MS,
  TICK_MS,
  WARM_UP_MS,
  type StageOptions,
} from '../../support/raft/lease-stage.js';

/** The slowest clock that leases allow. */
const SLOW_RATE = 0.9;
/** Longer than the allowance for drift, and than a heartbeat interval. */
const LATE_MS = 30;
const SHORT_PROMISE_MS = 30;
/** A replica then reads its entries from the log to apply them, so `holdFetches` delays that. */
const NO_TAIL = { tailBytesMax: 0, sendCommitEagerly: true };

function withLeases(ids: readonly number[], options: StageOptions = {}): LeaseStage {
  const stage = new LeaseStage({ readers: ids, ...options });
  for (const id of ids) assert(stage.holds(id), `replica ${id} holds a lease`);
  return stage;
}

/** Only replica 2 has promised anything to the leader. */
function withOnePromise(options: StageOptions = {}): LeaseStage {
  const stage = new LeaseStage({ readers: [1], ...options });
  stage.cut(1, 3);
  stage.run(PROMISE_MS + HEARTBEAT_MS);
  return stage;
}

function allowAll(stage: LeaseStage): void {
  for (const id of stage.cluster.ids()) stage.allowed.add(id);
}

function change(stage: LeaseStage, change: Omit<MembershipChange, 'expectedVersion'>): void {
  const leader = stage.raft(1);
  const result = leader.proposeChange({ ...change, expectedVersion: leader.configuration.version });
  assert(result.kind === 'appended', 'the change is accepted');
  stage.settle();
}

/** Gives the leader a reason to commit in every millisecond, until any lease is over. */
function keepWriting(stage: LeaseStage): void {
  stage.run(2 * PROMISE_MS, () => stage.propose());
}

function replaceLeader(stage: LeaseStage): void {
  stage.isolate(1);
  stage.usurp(2, 3);
}

// ---- promises and the leader's lease ----

function slowLeaderClock(): void {
  replaceLeader(withLeases([1], { rates: { 1: SLOW_RATE } }));
}

function latePromise(): void {
  const stage = withLeases([1]);
  stage.delay(isType('read_round_response'), LATE_MS);
  stage.next(isType('read_round'));
  replaceLeader(stage);
}

function shortPromises(): void {
  replaceLeader(withLeases([1], { promisesMs: { 2: SHORT_PROMISE_MS, 3: SHORT_PROMISE_MS } }));
}

/** A voter that has promised campaigns, and one that hasn't supports it. */
function promiserCampaigns(): void {
  replaceLeader(withOnePromise());
}

/** A voter is asked for a promise in the middle of its own campaign. */
function campaignerPromises(): void {
  const stage = new LeaseStage({ readers: [1], allowsLeases: false });
  stage.cut(1, 3);
  stage.lose(({ type }) => type === 'heartbeat' || type === 'vote_response');
  stage.raft(3).loseLeader(1);
  stage.raft(2).campaign();
  const support = stage.next(isType('vote_response', 3));
  allowAll(stage);
  stage.until(() => stage.holds(1));
  stage.heal();
  stage.isolate(1);
  stage.deliver(support);
}

/** A response to a follower's old vote request raises its term, and that term's vote request arrives next. */
function newTerm(): void {
  const stage = new LeaseStage({ readers: [1], allowsLeases: false, raft: { preVote: false } });
  stage.lose(isType('vote'));
  stage.raft(2).campaign();
  const oldRequest = stage.next((message) => message.type === 'vote' && message.to === 3);
  stage.heal();
  stage.until(() => stage.raft(1).role === 'follower');
  stage.usurp(1, 2, 3);
  stage.cut(1, 3);
  allowAll(stage);
  stage.until(() => stage.holds(1));

  stage.isolate(1);
  stage.lose(isType('vote'));
  stage.raft(3).campaign();
  const newRequest = stage.next((message) => message.type === 'vote' && message.to === 2);
  stage.deliver(oldRequest);
  assert(stage.raft(2).term === stage.raft(3).term, 'the follower has learned of the new term');
  stage.deliver(newRequest);
}

/** The leader removes itself, but is slow to apply that change. The only remaining voter campaigns. */
function soleVoter(): void {
  const stage = withLeases([1], { voters: 2, raft: NO_TAIL });
  stage.cluster.at(1).holdFetches = true;
  change(stage, { remove: [1] });
  assert(stage.raft(2).configuration.voters.length === 1, 'the follower has applied the change');
  assert(stage.holds(1), 'the leader still holds its lease');
  stage.isolate(1);
  stage.usurp(2);
}

/** The new voters are a quorum, and have promised nothing. */
function newVoters(): void {
  const stage = withLeases([1], { voters: 1, learners: [2, 3], raft: { sendCommitEagerly: true } });
  stage.lose(isType('read_round'));
  change(stage, { promote: [2, 3] });
  replaceLeader(stage);
}

/** Replicas 1 and 4 are a majority of the new voters. The others don't know that the change is committed, and elect 2. */
function deposedInJoint(allowsLeases: boolean): LeaseStage {
  const stage = new LeaseStage({ readers: [1], allowsLeases, learners: [4] });
  stage.delay(isType('append_response'), 1);
  change(stage, { promote: [4], remove: [3] });
  stage.isolate(1, 4);
  stage.run(WARM_UP_MS);
  assert(stage.raft(1).configuration.outgoing.length > 0, 'the configuration is joint');
  stage.usurp(2, 3);
  return stage;
}

const promisesOfNewVoters = (): void => void deposedInJoint(true);

/** The followers commit an entry that the leader can't apply yet. */
function slowLeaderDisk(): void {
  const stage = withLeases([1]);
  stage.cluster.at(1).slow = true;
  stage.write();
  stage.read(3);
}

/** The leader steps down, and is elected again before its lease would have ended. It has missed a commit. */
function leadsAgain(): void {
  const stage = withOnePromise();
  stage.heal();
  stage.raft(1).stepDown();
  stage.usurp(3);
  stage.write(3);
  stage.lose((message) => message.from === 3 && message.type !== 'timeout_now');
  stage.raft(3).transferLeader(1);
  stage.until(() => stage.raft(1).leaderReady);
}

/** Without leases, no read relies on a clock, even if the last promises still hold. */
function leasesTurnedOff(): void {
  const stage = withLeases([1]);
  stage.allowed.clear();
  stage.run(1);
  equal(stage.holds(1), false, 'a lease was used after leases were turned off');
}

// ---- the promise record ----

function voterRestarts(): void {
  const stage = withOnePromise();
  stage.restart(2);
  replaceLeader(stage);
}

/** The voter restarts with a shorter election timeout, and again as soon as that has passed. */
function voterRestartsTwice(): void {
  const stage = withOnePromise();
  stage.isolate(1);
  stage.restart(2, { promiseMs: TICK_MS });
  stage.run(2 * TICK_MS);
  stage.restart(2);
  replaceLeader(stage);
}

/** The voter restarts with a shorter election timeout, and makes a promise that ends before its last one. */
function voterPromisesLess(): void {
  const stage = withOnePromise();
  stage.restart(2, { promiseMs: SHORT_PROMISE_MS });
  stage.next(isType('read_round_response', 2));
  replaceLeader(stage);
}

/** The voter restarts with a shorter election timeout, is asked for long promises, and lowers its record. */
function voterShortensRecord(): void {
  const stage = withOnePromise();
  stage.restart(2, { promiseMs: SHORT_PROMISE_MS });
  stage.until(() => stage.cluster.at(2).disk.promiseMs === SHORT_PROMISE_MS);
  stage.restart(2);
  replaceLeader(stage);
}

function voterTurnsLeasesOff(): void {
  const stage = withOnePromise();
  stage.isolate(1);
  stage.allowed.delete(2);
  stage.run(2 * TICK_MS);
  stage.restart(2);
  replaceLeader(stage);
}

/** Earlier writes complete before and after the record's write begins, but that one never does. */
function recordNotDurable(): void {
  const stage = withOnePromise({ allowsLeases: false });
  const voter = stage.cluster.at(2);
  voter.slow = true;
  stage.propose();
  stage.propose();
  stage.lose(isType('read_round'));
  stage.allowed.add(1);
  const round = stage.next(isType('read_round', 2));
  stage.cluster.deliver(round);
  stage.cluster.persist(2, 1);
  stage.settle();
  stage.cluster.persist(
    2,
    voter.unsaved.findIndex(({ promiseMs }) => promiseMs !== null),
  );
  stage.heal();
  stage.cut(1, 3);
  stage.run(WARM_UP_MS);
  stage.restart(2);
  replaceLeader(stage);
}

/** The write that clears the record reaches the disk, and the one that sets it again doesn't. */
function recordCleared(): void {
  const stage = withOnePromise();
  const voter = stage.cluster.at(2);
  voter.slow = true;
  stage.allowed.clear();
  stage.until(() => voter.unsaved.length > 0);
  allowAll(stage);
  stage.run(WARM_UP_MS);
  stage.restart(2, { saved: 1 });
  replaceLeader(stage);
}

// ---- a follower's lease ----

function slowHolderClock(): void {
  const stage = withLeases([3], { rates: { 3: SLOW_RATE } });
  stage.isolate(3);
  keepWriting(stage);
}

/** The lease isn't a whole number of milliseconds on the holder's clock, which rounds down. */
function coarseHolderClock(): void {
  const stage = withLeases([3], { rates: { 3: SLOW_RATE }, promisesMs: { 1: PROMISE_MS - 1 } });
  stage.isolate(3);
  keepWriting(stage);
}

function grantorTurnsLeasesOff(): void {
  const stage = withLeases([3]);
  stage.isolate(3);
  stage.allowed.delete(1);
  keepWriting(stage);
}

function lateGrant(): void {
  const stage = withLeases([3]);
  stage.delay(isType('lease_grant'), LATE_MS);
  stage.next(isType('lease_grant'));
  stage.isolate(3);
  keepWriting(stage);
}

/** The holder has a write, but doesn't know yet that it is committed. */
function plainWrite(): void {
  withLeases([3]).write();
}

function slowDisks(): void {
  const stage = withLeases([2, 3]);
  for (const id of [2, 3]) stage.cluster.at(id).slow = true;
  stage.propose();
}

/** The leader and a holder keep talking, while three other voters elect a leader. */
function minority(): void {
  const stage = withLeases([1, 2], { voters: 5 });
  stage.isolate(1, 2);
  stage.usurp(3, 4, 5);
}

/** The promises behind the holder's lease are its own and the leader's. */
function deposeGrantor(depose: (stage: LeaseStage) => void, isDiskStalled = false): void {
  const stage = withOnePromise({ readers: [2], allowsLeases: false });
  stage.cluster.at(1).slow = isDiskStalled;
  allowAll(stage);
  stage.run(WARM_UP_MS);
  assert(isDiskStalled || stage.holds(2), 'the follower holds a lease');
  depose(stage);
  stage.heal();
  stage.isolate(2);
  stage.usurp(3);
}

const grantorStepsDown = (): void => deposeGrantor((stage) => stage.raft(1).stepDown());
const grantorRestarts = (): void => deposeGrantor((stage) => stage.restart(1));
const grantorRecordNotDurable = (): void => deposeGrantor((stage) => stage.restart(1), true);

/** A follower misses a committed entry between two leases. */
function laggingReader(): void {
  const stage = withLeases([3]);
  stage.allowed.delete(3);
  stage.next(isType('lease_return'));
  stage.run(HEARTBEAT_MS - 2);
  stage.lose(isType('append', 3));
  stage.write();
  stage.allowed.add(3);
  stage.next(isType('lease_grant'));
}

/** A follower gets its first reader when it has everything that it was sent, but not all that is committed. */
function fullWindow(): void {
  const stage = withLeases([1], { raft: { inflightMessagesMax: 1 } });
  stage.cluster.at(3).slow = true;
  stage.write();
  stage.write();
  stage.readers.add(3);
  stage.next(isType('lease_grant'));
}

/**
 * A holder loses an entry in a restart, and asks for a new lease. Its receipt arrives before or after that, and a quorum
 * syncs the entry last.
 */
function loseReceived(isReceiptLate: boolean): void {
  const stage = withLeases([3]);
  for (const id of [2, 3]) stage.cluster.at(id).slow = true;
  if (isReceiptLate) stage.lose(isType('append_receipt'));
  stage.propose();
  const receipt = must(stage.sent.findLast(isType('append_receipt')), 'receipt');
  stage.lose(isType('append', 3));
  stage.restart(3);
  stage.next(isType('lease_grant'));
  stage.deliver(receipt);
  stage.cluster.persist(2);
  stage.settle();
}

const holderRestarts = (): void => loseReceived(false);
const lateReceipt = (): void => loseReceived(true);

/** The answer to a follower's first request arrives again, for its first request after a restart. */
function oldGrant(): void {
  const stage = withLeases([1]);
  stage.readers.add(3);
  const grant = stage.next(isType('lease_grant'));
  assert(stage.holds(3), 'the follower holds a lease');
  stage.lose((message) => message.to === 3 && message.type !== 'read_round');
  stage.restart(3);
  stage.write();
  stage.deliver(grant);
}

/** A return arrives again, after the follower has got a new lease. */
function oldReturn(): void {
  const stage = withLeases([3]);
  stage.allowed.delete(3);
  const returned = stage.next(isType('lease_return'));
  stage.allowed.add(3);
  stage.until(() => stage.holds(3));
  stage.isolate(3);
  stage.deliver(returned);
  stage.write();
}

/** A return arrives in the leader's next term, whose newest grant has the same number. */
function returnOfOldTerm(): void {
  const stage = withLeases([3]);
  stage.allowed.delete(3);
  const returned = stage.next(isType('lease_return'));
  assert(returned.type === 'lease_return', 'a return');
  stage.raft(1).stepDown();
  stage.usurp(1, 2, 3);
  stage.allowed.add(3);
  stage.next((message) => message.type === 'lease_grant' && message.grant === returned.grant);
  stage.isolate(3);
  stage.deliver(returned);
  stage.write();
}

/** All replicas lose some entries in a restart, and a receipt for them arrives in the leader's next term. */
function receiptOfOldTerm(): void {
  const stage = withLeases([3]);
  for (const id of stage.cluster.ids()) stage.cluster.at(id).slow = true;
  for (let i = 0; i < 3; i++) stage.propose();
  const receipt = must(stage.sent.findLast(isType('append_receipt')), 'receipt');
  for (const id of stage.cluster.ids()) stage.restart(id);
  stage.usurp(1, 2, 3);
  stage.until(() => stage.holds(3));
  stage.isolate(3);
  stage.deliver(receipt);
  stage.write();
}

/** Replica 1 follows replica 2, but still has its own entries. The new leader can't read those that replace them. */
function withFormerEntries(): LeaseStage {
  const stage = new LeaseStage({ readers: [], allowsLeases: false, raft: NO_TAIL });
  stage.write();
  stage.isolate(1);
  for (let i = 0; i < 3; i++) stage.propose();
  stage.usurp(2, 3);
  stage.run(HEARTBEAT_MS);
  stage.cluster.at(2).holdFetches = true;
  stage.heal();
  allowAll(stage);
  stage.run(WARM_UP_MS);
  const former = stage.raft(1);
  assert(former.leader === 2 && former.termAt(former.lastIndex) === 1, 'the former leader has its entries');
  stage.readers.add(1);
  return stage;
}

function grantOfOtherEntry(): void {
  withFormerEntries().next((message) => message.type === 'lease_grant' && message.durationMs > 0);
}

function commitOfOtherEntry(): void {
  const stage = withFormerEntries();
  const { term, commit } = stage.raft(2);
  stage.deliver(makeMessage('commit', { from: 2, to: 1, term, index: commit }));
}

/** The follower gets an entry that it has in common with the new leader. */
function receiptOfOtherEntry(): void {
  const stage = withFormerEntries();
  const common = stage.sent.findLast(
    (message) => message.type === 'append' && message.from === 1 && message.entries[0]?.index === 2,
  );
  assert(common?.type === 'append', 'an append');
  stage.settle();
  stage.deliver({ ...common, from: 2, to: 1, term: stage.raft(2).term });
  const receipt = stage.sent.findLast(isType('append_receipt'));
  equal(receipt?.type === 'append_receipt' && receipt.index, 2, "a receipt named a former leader's entry");
}

/** A revocation overtakes a grant. The holder hears nothing of the election that follows. */
function revocationFirst(): void {
  const stage = withLeases([3]);
  stage.lose((message) => message.to === 3 && !['read_round', 'lease_revoke'].includes(message.type));
  const grant = stage.next(isType('lease_grant'));
  stage.lose(({ from, to }) => from === 2 && to === 3);
  stage.raft(1).transferLeader(2);
  stage.until(() => stage.raft(2).leaderReady);
  stage.deliver(grant);
}

// ---- transfers and membership changes ----

function transferWithoutHolder(): void {
  const stage = withLeases([3]);
  stage.isolate(3);
  stage.raft(1).transferLeader(2);
  stage.until(() => stage.raft(2).leaderReady);
}

/** The leader doesn't hear of the election that it has asked for, but gets the promises that were in flight. */
function promiseDuringTransfer(): void {
  const stage = withLeases([1]);
  stage.delay(isType('read_round_response'), TICK_MS);
  stage.next(isType('read_round'));
  stage.lose(({ to }) => to === 1);
  stage.raft(1).transferLeader(2);
  stage.run(LATE_MS);
  assert(stage.raft(2).leaderReady, 'the transferee leads');
}

function lateTimeoutNow(): void {
  const stage = withLeases([1]);
  stage.lose(isType('timeout_now'));
  stage.raft(1).transferLeader(2);
  const order = stage.next(isType('timeout_now'));
  stage.raft(1).cancelTransfer();
  stage.run(WARM_UP_MS);
  stage.isolate(1);
  stage.deliver(order);
  assert(stage.raft(2).leaderReady, 'the transferee leads');
}

/**
 * `transfer` leaves replica 2 with a `timeout_now` that hasn't made it the leader. The old leader then gets a lease in a
 * new term, and is cut off. Only then does replica 2 apply its entries, which is when a waiting transferee campaigns.
 */
function afterFailedTransfer(transfer: (stage: LeaseStage) => void): LeaseStage {
  const stage = withLeases([1], { raft: NO_TAIL });
  const transferee = stage.cluster.at(2);
  transferee.holdFetches = true;
  transfer(stage);
  stage.isolate(2);
  stage.raft(1).stepDown();
  stage.usurp(1, 3);
  stage.heal();
  stage.run(WARM_UP_MS);
  assert(stage.holds(1) && stage.raft(2).leader === 1, 'the old leader has a lease again');
  stage.isolate(1);
  transferee.holdFetches = false;
  stage.cluster.releaseFetches(2);
  stage.settle();
  return stage;
}

function loseInTransfer(stage: LeaseStage, type: 'timeout_now' | 'vote'): void {
  stage.lose(isType(type, 2));
  stage.raft(1).transferLeader(2);
  stage.next(isType(type));
  stage.heal();
}

function timeoutNowOfOldTerm(): void {
  const stage = afterFailedTransfer((stage) => loseInTransfer(stage, 'timeout_now'));
  stage.deliver(must(stage.sent.find(isType('timeout_now')), 'timeout_now'));
}

function transfereeLoses(): void {
  afterFailedTransfer((stage) => loseInTransfer(stage, 'vote'));
}

function transfereeWaits(): void {
  afterFailedTransfer((stage) => {
    stage.write();
    stage.raft(1).transferLeader(2);
    stage.next(isType('timeout_now'));
  });
}

/** The leader's own election ignores promises, and a holder wouldn't hear of it. */
function noTransfer(): void {
  const stage = withLeases([3]);
  stage.run(3 * PROMISE_MS);
  stage.isolate(3);
  stage.decides = true;
  stage.run(PROMISE_MS);
}

/** A new term is due after an abandoned transfer, but the host doesn't let the leader campaign yet. */
function abandonedTransfer(): void {
  const stage = withLeases([1]);
  stage.lose(isType('timeout_now'));
  stage.raft(1).transferLeader(2);
  stage.run(5 * PROMISE_MS);
  equal(stage.raft(1).term, 1, 'the leader campaigned on a tick that must not campaign');
  stage.decides = true;
  stage.run(TICK_MS + WARM_UP_MS);
  equal(stage.holds(1), true, "leases didn't return after an abandoned transfer");
}

/** The holder receives its removal, but no revocation. */
function holderRemoved(): void {
  const stage = withLeases([3]);
  stage.lose(isType('lease_revoke'));
  change(stage, { remove: [3] });
  keepWriting(stage);
}

/** A follower asks for a lease when its removal is committed, but not applied anywhere. */
function askWhenRemoved(stage: LeaseStage, leader: number): void {
  stage.readers.add(3);
  stage.next(isType('lease_grant'));
  stage.cluster.at(leader).holdFetches = false;
  stage.cluster.releaseFetches(leader);
  stage.settle();
  stage.write(leader);
}

function removalNotApplied(): void {
  const stage = withLeases([1], { raft: NO_TAIL });
  for (const id of [1, 3]) stage.cluster.at(id).holdFetches = true;
  change(stage, { remove: [3] });
  askWhenRemoved(stage, 1);
}

/** The next leader commits the removal. */
function removalInherited(): void {
  const stage = withLeases([1], { raft: NO_TAIL });
  for (const id of stage.cluster.ids()) stage.cluster.at(id).holdFetches = true;
  stage.lose(isType('append_response'));
  change(stage, { remove: [3] });
  stage.raft(1).stepDown();
  stage.heal();
  stage.usurp(2, 3);
  stage.run(WARM_UP_MS);
  askWhenRemoved(stage, 2);
}

// ---- witnesses ----

/** Replica 2 has replaced the leader, which doesn't know that. */
function deposed(): LeaseStage {
  const stage = new LeaseStage({ allowsLeases: false });
  replaceLeader(stage);
  return stage;
}

/** The witness has voted for the new leader, but a restart made it forget who that is. */
function witnessOfLaterTerm(): void {
  const stage = deposed();
  stage.restart(3);
  stage.heal();
  stage.isolate(2);
  stage.read(3);
}

/** The witness has voted for the new leader, but its disk lost that vote, so it is back in the old leader's term. */
function suspectWitness(): void {
  const stage = new LeaseStage({ allowsLeases: false });
  const witness = stage.cluster.at(3);
  const oldDisk = { ...witness.disk };
  replaceLeader(stage);
  Object.assign(witness.disk, oldDisk);
  Object.assign(witness.options, { suspect: true });
  stage.suspects.add(3);
  stage.restart(3);
  stage.heal();
  stage.isolate(2);
  stage.until(() => stage.raft(3).leader === 1);
  stage.read(3);
}

/** The new leader doesn't know yet that its last entry was committed. */
function witnessAtNewLeader(): void {
  const stage = new LeaseStage({ allowsLeases: false });
  stage.write();
  stage.isolate(1);
  stage.lose(isType('append_response'));
  stage.raft(3).loseLeader(1);
  stage.raft(2).campaign();
  stage.until(() => stage.raft(3).leader === 2);
  stage.read(3);
}

function witnessOfNewVoters(): void {
  const stage = deposedInJoint(false);
  stage.read(4);
  stage.run(HEARTBEAT_MS);
}

/** The leader has too many reads to take the follower's. */
function refusedReadIndex(): void {
  const stage = new LeaseStage({ allowsLeases: false, voters: 5, raft: { pendingReadsMax: 1 } });
  stage.delay(isType('read_round_response'), LATE_MS);
  stage.read(1);
  stage.read(3);
}

/** A second read arrives while the first one's index is on its way, and after a write. */
function lateReadIndex(): void {
  const stage = new LeaseStage({ allowsLeases: false });
  stage.delay(isType('read_reply'), LATE_MS);
  stage.read(3);
  stage.write();
  stage.read(3);
  stage.run(LATE_MS);
}

/** The former leader has another entry at the read index. */
function readIndexOfOtherEntry(): void {
  const stage = deposed();
  stage.propose();
  stage.heal();
  stage.lose(isType('append'));
  stage.until(() => stage.raft(1).leader === 2);
  stage.read(1);
}

export const LEASE_SCENARIOS = {
  slowLeaderClock,
  latePromise,
  shortPromises,
  promiserCampaigns,
  campaignerPromises,
  newTerm,
  soleVoter,
  newVoters,
  promisesOfNewVoters,
  slowLeaderDisk,
  leadsAgain,
  leasesTurnedOff,
  voterRestarts,
  voterRestartsTwice,
  voterPromisesLess,
  voterShortensRecord,
  voterTurnsLeasesOff,
  recordNotDurable,
  recordCleared,
  slowHolderClock,
  coarseHolderClock,
  grantorTurnsLeasesOff,
  lateGrant,
  plainWrite,
  slowDisks,
  minority,
  grantorStepsDown,
  grantorRestarts,
  grantorRecordNotDurable,
  laggingReader,
  fullWindow,
  holderRestarts,
  lateReceipt,
  oldGrant,
  oldReturn,
  returnOfOldTerm,
  receiptOfOldTerm,
  grantOfOtherEntry,
  commitOfOtherEntry,
  receiptOfOtherEntry,
  revocationFirst,
  transferWithoutHolder,
  promiseDuringTransfer,
  lateTimeoutNow,
  timeoutNowOfOldTerm,
  transfereeLoses,
  transfereeWaits,
  noTransfer,
  abandonedTransfer,
  holderRemoved,
  removalNotApplied,
  removalInherited,
  witnessOfLaterTerm,
  suspectWitness,
  witnessAtNewLeader,
  lateReadIndex,
  readIndexOfOtherEntry,
  witnessOfNewVoters,
  refusedReadIndex,
};
