/** Resumable connections with a fault at one chosen step (scenarios.ts). */
import { test } from 'vitest';

import { RESUMABLE_SCENARIOS } from './scenarios.js';

const TITLES: Record<keyof typeof RESUMABLE_SCENARIOS, string> = {
  nodesDie: 'E414 a pipeline runs once if its node dies, and the next one dies while resuming',
  leaderDies: "E414 a pipeline runs once on an open connection if its shard's leader dies",
  nodeIsCutOff: 'E414 a node that is cut off closes the connection instead of replying with an error',
  shardsLoseQuorum: 'E419 a shard without a quorum fails the same commands as on a direct connection',
  unknownWriteArrivesLate: "E416 a write that has timed out doesn't run after a later write",
  unknownPop: 'E417 a pop that has timed out is undone once the client has its error, and not before',
  longReadIsNotRepeated: "E416 a read that is too long to store doesn't see a later write when it is resent",
  readIsSeparated: 'E416 a read whose keys a split separates gets its original reply',
  waitsForRoom: "E419 commands wait in order for room, and for their client's acknowledgment",
  waitsForItsUser: "E419 a command waits for the room that its user's other connection has taken",
  roomBehindLostShard: "E419 replies that wait for a lost shard don't hold up their user's other connections",
  coordinatorDies: 'E414 a cross-shard transaction runs once if its node dies at any step',
  allRestart: 'E414 stored replies and fences survive a power loss on all nodes',
  oldNodeContinues: 'E415 a node that the client has left can no longer write',
  oldNodeFollowsKeys: 'E415 nor can it write in a shard that was split off meanwhile',
  storedRepliesStayBehind:
    'E415 stored replies are found after a split, and keep a merged shard from being deleted',
  abandonedRepliesExpire: 'a merged shard is deleted once its abandoned stored replies have expired',
  writeWaitsForRead: 'E416 a resent read sees no later write',
  rejectedInFlight: "E416 a command that was rejected on its way doesn't run after the next one",
  failedWithoutStoredReply: "E416 a failed write doesn't run after a later write",
  abortedAcrossShards: 'E416 an aborted cross-shard request gets its original reply',
  keyIsPlaced: "E416 a lost write runs although its key has moved to a later write's shard",
  ended: 'E417 SESSION END requeues unused pops once, even after a split',
  redelivered: 'E417 only an unacknowledged pop is redelivered, even if its connection then blocks',
  blockedGoFirst: 'E417 a resumed blocked client gets the element, and not its old connection or a later pop',
  renewed: 'E418 nothing runs in a new session before the client has its token',
  expired: "E418 an expired session can't be resumed, and is dropped",
  clocksStep: 'E418 sessions work and can be resumed after the clocks step forward, or back with a restart',
  slowNodeWithoutReplicas: 'E418 a node without replicas can write although its clock is an hour slow',
  closed: "E418 closed sessions don't count toward the limit, and their late writes are rejected",
  recovered: "E418 a session can't be resumed after a shard was recovered",
  users: "E418 a user's sessions are limited, and useless to other users",
  replayed: "E418 an old attempt or position can't be replayed",
  largeReplies: 'E419 the connection stays open if the replies exceed the limits',
  hostile: "E419 misplaced SESSION commands and changed commands don't harm a node",
};

for (const [name, run] of Object.entries(RESUMABLE_SCENARIOS))
  test(TITLES[name as keyof typeof TITLES], () => run(1));
