/**
 * The calls behind `quorate backup` and `quorate restore` (docs/decisions/0055-backups.md, 0056-restores.md). No node passes
 * them on: the command asks the node that has a replica of the group, or leads it.
 */
import {
  BOOL,
  BYTES,
  enumOf,
  listOf,
  message,
  orNull,
  part,
  ROUNDED32,
  ROUNDED64,
  STRING,
  type MessageOf,
} from '../../base/protobuf/index.js';
import { GROUP_ID, LOG_INDEX, WALL_MS } from './control-fields.js';

/** What a backup holds of the meta group. These are also the bytes of its file. */
export const META_BACKUP = message({
  /** Settings that are not at their default, and rules by key prefix, as they are stored. */
  settings: [1, listOf(message({ name: [1, STRING], value: [2, STRING] }))],
  /** The table of users, with the hashes of their passwords; empty: there is none. */
  users: [2, BYTES],
});
export interface MetaBackup extends MessageOf<typeof META_BACKUP> {}

/** A position in a shard's change feed. */
const POSITION = message({ index: [1, LOG_INDEX], term: [2, ROUNDED64], version: [3, ROUNDED64] });

const LAST_BACKUP = message({
  id: [1, STRING],
  /** Where the command wrote it. */
  target: [2, STRING],
  beganMs: [3, WALL_MS],
  /** The interval of its schedule; 0: it has none. */
  everyMs: [4, ROUNDED64],
});
export interface LastBackup extends MessageOf<typeof LAST_BACKUP> {}

export const BACKUP_STATUS = message({
  last: [1, orNull<LastBackup>(LAST_BACKUP)],
  /** Time since the last backup began; 0 without one. */
  ageMs: [2, ROUNDED64],
  /** The age from which a backup counts as old; 0: none does. */
  ageMsMax: [3, ROUNDED64],
});
export interface BackupStatus extends MessageOf<typeof BACKUP_STATUS> {}

/** A restore that has begun, and has not finished. */
export const RESTORE_STATE = message({
  /** Drawn by each run of the command. */
  id: [1, STRING],
  backup: [2, STRING],
  /** Words of the command line: where the backup and its key are, and how it is restored. */
  source: [3, STRING],
  options: [4, STRING],
  /** Clients are refused. */
  closesCluster: [5, BOOL],
  /** These count the shards of the backup. */
  shardsDone: [6, ROUNDED32],
  shardsTotal: [7, ROUNDED32],
  /** Keys without an expiry in the shards that are done. */
  lastingKeys: [8, ROUNDED64],
  /** All keys are there, and settings are being written. */
  isFinishing: [9, BOOL],
});
export interface RestoreState extends MessageOf<typeof RESTORE_STATE> {}

export const BACKUP_CALLS = {
  /** To the leader of the meta group. */
  backupMeta: {
    request: message({}),
    response: message({
      clusterId: [1, STRING],
      clusterVersion: [2, ROUNDED32],
      index: [3, LOG_INDEX],
      nowMs: [4, WALL_MS],
      content: [5, part<MetaBackup>(META_BACKUP)],
    }),
  },
  /** To the node of any replica: begins a checkpoint with all writes that were acknowledged so far. */
  backupCut: {
    request: message({ clusterId: [1, STRING], shard: [2, GROUP_ID] }),
    response: message({ cut: [1, ROUNDED64] }),
  },
  /** Reads a page of that checkpoint. The node forgets the cut after the last one, or at once with `release`. */
  backupRead: {
    request: message({ cut: [1, ROUNDED64], offset: [2, ROUNDED64], release: [3, BOOL] }),
    response: message({
      /** False while the checkpoint is being written: no other field is set. */
      isReady: [1, BOOL],
      index: [2, LOG_INDEX],
      term: [3, ROUNDED64],
      timeMs: [4, WALL_MS],
      /** Size and CRC-32 of the whole file. */
      fileBytes: [5, ROUNDED64],
      crc: [6, ROUNDED32],
      /** About how many bytes the keys and values have. */
      dataBytes: [7, ROUNDED64],
      page: [8, BYTES],
    }),
  },
  /** To the node of any replica: a page of the keys that changed after a position, with their present values. */
  backupChanges: {
    request: message({ clusterId: [1, STRING], shard: [2, GROUP_ID], after: [3, part(POSITION)] }),
    response: message({
      /** `unknown`: the changes can't be told, and the shard has to be copied. */
      status: [1, enumOf({ more: 1, end: 2, unknown: 3 }, 'unknown')],
      /** See codec/backup-records.ts. */
      records: [2, BYTES],
      next: [3, part(POSITION)],
      /** The shard's time and its number of keys, when the page was read. */
      timeMs: [4, WALL_MS],
      keys: [5, ROUNDED64],
    }),
  },
  /** To the leader of the meta group: records a backup that is whole. */
  backupDone: { request: LAST_BACKUP, response: message({}) },
  /**
   * `get`, at any node, returns the restore of which that node knows. `set`, at the leader of the meta group, replaces the restore
   * with the id `expected` by `restore`, and adds the `users` that the cluster lacks.
   */
  restoreState: {
    request: message({
      action: [1, enumOf({ get: 1, set: 2 })],
      /** Empty: there is no restore. */
      expected: [2, STRING],
      restore: [3, orNull<RestoreState>(RESTORE_STATE)],
      users: [4, BYTES],
    }),
    response: message({ restore: [1, orNull<RestoreState>(RESTORE_STATE)], nowMs: [2, WALL_MS] }),
  },
  /** To the leader of a shard. `keys` of the answer: how many it has (`count`), or how many were written. */
  restoreShard: {
    request: message({
      /**
       * `add` leaves keys that exist as they are, `put` replaces them, and `clear` removes all. `count_lasting` is `count` for the
       * keys without an expiry.
       */
      action: [1, enumOf({ count: 1, add: 2, put: 3, clear: 4, count_lasting: 5 })],
      shard: [2, GROUP_ID],
      /** The id of the restore. `count` needs none. */
      restore: [3, STRING],
      records: [4, BYTES],
      /** Set if the records are too large for one call: its `id` is the same in all pieces, which come in order. */
      piece: [5, orNull(message({ id: [1, STRING], offset: [2, ROUNDED32], totalBytes: [3, ROUNDED32] }))],
    }),
    response: message({ keys: [1, ROUNDED64] }),
  },
};
