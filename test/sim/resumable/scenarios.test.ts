/** Resumable connections with a fault at one chosen step (scenarios.ts). */
import { test } from 'vitest';

import { RESUMABLE_SCENARIOS } from './scenarios.js';

const TITLES: Record<keyof typeof RESUMABLE_SCENARIOS, string> = {
  nodesDie: 'a pipeline runs once if its node dies, and the next one dies while resuming',
  leaderDies: "a pipeline runs once on an open connection if its shard's leader dies",
  nodeIsCutOff: 'a node that is cut off closes the connection instead of replying with an error',
  shardsLoseQuorum: 'a shard without a quorum fails the same commands as on a direct connection',
  unknownWriteArrivesLate: "a write that has timed out doesn't run after a later write",
  unknownPop: 'a pop that has timed out is undone once the client has its error, and not before',
  longReadIsNotRepeated: "a read that is too long to store doesn't see a later write when it is resent",
  readIsSeparated: 'a read whose keys a split separates gets its original reply',
  waitsForRoom: "commands wait in order for room, and for their client's acknowledgment",
  waitsForItsUser: "a command waits for the room that its user's other connection has taken",
  roomBehindLostShard: "replies that wait for a lost shard don't hold up their user's other connections",
  coordinatorDies: 'a cross-shard transaction runs once if its node dies at any step',
  allRestart: 'stored replies and fences survive a power loss on all nodes',
  oldNodeContinues: 'a node that the client has left can no longer write',
  oldNodeFollowsKeys: 'nor can it write in a shard that was split off meanwhile',
  storedRepliesStayBehind:
    'stored replies are found after a split, and keep a merged shard from being deleted',
  abandonedRepliesExpire: 'a merged shard is deleted once its abandoned stored replies have expired',
  writeWaitsForRead: 'a resent read sees no later write',
  rejectedInFlight: "a command that was rejected on its way doesn't run after the next one",
  failedWithoutStoredReply: "a failed write doesn't run after a later write",
  abortedAcrossShards: 'an aborted cross-shard request gets its original reply',
  keyIsPlaced: "a lost write runs although its key has moved to a later write's shard",
  ended: 'SESSION END requeues unused pops once, even after a split',
  redelivered: 'only an unacknowledged pop is redelivered, even if its connection then blocks',
  blockedGoFirst: 'a resumed blocked client gets the element, and not its old connection or a later pop',
  renewed: 'nothing runs in a new session before the client has its token',
  expired: "an expired session can't be resumed, and is dropped",
  clocksStep: 'sessions work and can be resumed after the clocks step forward, or back with a restart',
  slowNodeWithoutReplicas: 'a node without replicas can write although its clock is an hour slow',
  closed: "closed sessions don't count toward the limit, and their late writes are rejected",
  recovered: "a session can't be resumed after a shard was recovered",
  users: "a user's sessions are limited, and useless to other users",
  replayed: "an old attempt or position can't be replayed",
  largeReplies: 'the connection stays open if the replies exceed the limits',
  hostile: "misplaced SESSION commands and changed commands don't harm a node",
};

for (const [name, run] of Object.entries(RESUMABLE_SCENARIOS))
  test(TITLES[name as keyof typeof TITLES], () => run(1));
