/**
 * When a group has lost its quorum, a surviving replica is replaced by a successor that is the group's only voter. This
 * file builds the successor's id, configuration and first log entries (docs/design/cluster.md#lost-majorities). For a
 * shard, this runs in a live node (lifecycle.ts). For the meta group, the node is stopped.
 */
import {
  appendCommand,
  beginEntry,
  ByteWriter,
  finishEntry,
  HISTORY_TERMS,
  toShardMs,
  type NodeId,
  type ReplicaId,
  type Term,
  type WallMs,
} from '../../foundation/base/index.js';
import { configurationEntries } from '../../replication/codec/index.js';
import { historyOf } from '../meta/index.js';
import { EntryKind, NO_CONFIGURATION, type Configuration } from '../../replication/raft/index.js';
import type { Successor } from '../../replication/storage/index.js';

/**
 * Each recovery of the meta group starts a numbered history (see `historyOf`). The successor's term is raised by
 * `TERMS_PER_HISTORY` times that number. One history therefore needs 256 elections to catch up with the terms of the
 * next. The gap matters because nodes use the term to decide which leader is newer, and which coordinator to obey.
 */
const TERMS_PER_HISTORY = 2 ** 8;

export interface ReplicaReplacement {
  readonly node: NodeId;
  readonly replica: ReplicaId;
  /** The version of the successor's configuration. */
  readonly version: number;
  /** The highest term that the old replica knows. */
  readonly term: Term;
  /** The first command for the state machine, and its timestamp. */
  readonly command: Uint8Array;
  readonly stampMs: WallMs;
}

export function successorOf({
  node,
  replica,
  version,
  term,
  command,
  stampMs,
}: ReplicaReplacement): Successor {
  const configuration: Configuration = {
    ...NO_CONFIGURATION,
    version,
    highestId: replica,
    voters: [replica],
    homes: [{ replica, node }],
  };
  const w = new ByteWriter(64);
  beginEntry(w);
  appendCommand(w, command, 0, command.length);
  // This node may not know the shard's offset. The shard corrects this entry's time when it applies it.
  finishEntry(w, toShardMs(stampMs, 0), 1);
  return {
    replica,
    configuration,
    // The jump starts a new history, and skips the terms that the lost replicas may have used.
    term: term + HISTORY_TERMS + TERMS_PER_HISTORY * historyOf({ configurationVersion: version }),
    entries: [
      { kind: EntryKind.normal, data: w.take() },
      { kind: EntryKind.configuration, data: configurationEntries.encode(configuration) },
    ],
  };
}
