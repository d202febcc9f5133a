/** How much memory a node uses, and how it divides that memory. */
import { DEFAULT_WORK_LIMITS } from '../base/index.js';
import type { NodeSettings } from './schema.js';

// ---- memory plan ----------------------------------------------------------------------------------------------------
//
// Divides up the memory that a node may use in addition to its shards' hash tables, so that the process stays below
// `memory.max` x 1.15 + 256 MiB (docs/design/memory.md#memory-outside-the-tables). The program itself needs about
// 120 MiB of the 256 MiB. Half of the remaining 136 MiB is divided up here, and the other half is left for untracked
// memory: frames, batches and garbage.
//
// Invariant: raising `memory.max` never reduces any part, and no part gets more than it would have without a limit.

const MIB = 1024 * 1024;

const FIXED_BYTES = 64 * MIB;
/**
 * The fraction of `memory.max` that is divided up here, on top of `FIXED_BYTES`. It is less than half of the 15% that
 * the process may use beyond `memory.max`.
 */
const GROWING_RATIO = 1 / 16;

/**
 * Bounds for the size of the log's journal file. The journal's entries also stay in memory until they are moved to
 * LevelDB, and LevelDB's buffers grow with the journal. The entries and buffers together use up to twice the journal's
 * size.
 */
const JOURNAL_BYTES_MIN = 2 * MIB;
const JOURNAL_BYTES_MAX = 16 * MIB;
/**
 * The journal's share of the memory that is divided up here. `tight` applies if `memory.max` is below
 * `GARBAGE_FREE_FROM_BYTES`.
 */
const JOURNAL_SHARE = { tight: 1 / 32, ample: 1 / 8 };
/**
 * Bounds for a group's recent log entries, which are kept in memory so that they can be sent without a disk read. At
 * least one entry is always kept.
 */
const TAIL_BYTES_MIN = MIB / 4;
const TAIL_BYTES_MAX = 4 * MIB;
/** The minimum for in-flight commands, which fits one command with a value of the maximum size. */
const INFLIGHT_BYTES_MIN = 8 * MIB;

/**
 * The limit for partially received commands (foundation/base/input-budget.ts). A single command of the maximum size may
 * exceed it.
 */
const INPUT_BYTES_MAX = 256 * MIB;

/**
 * At or above this `memory.max`, garbage fits into the 15% that the process may use beyond the setting. The node then
 * doesn't limit the size of V8's young generation, and compresses checkpoints in the background.
 */
const GARBAGE_FREE_FROM_BYTES = 4096 * MIB;

/**
 * At or above this `memory.max`, V8's old generation may triple between collections. This costs about 70 MiB but saves
 * CPU time. By default, V8 starts a full collection whenever a few megabytes of buffers have been allocated, which is
 * about once a second under load.
 */
const RARE_COLLECTIONS_FROM_BYTES = 2048 * MIB;

const POOL_BYTES_MAX = 64 * MIB;

/** The cache of decompressed blocks takes this fraction of `memory.max`, which is part of the 15% beyond it. */
const PLAIN_BLOCKS_RATIO = 1 / 32;
const PLAIN_BLOCKS_BYTES_MIN = 2 * MIB;
const PLAIN_BLOCKS_BYTES_MAX = 256 * MIB;

/** The minimum size of a change feed. A smaller feed would not keep changes for a useful time. */
const FEED_BYTES_MIN = 4 * 1024;

export interface MemoryPlan {
  /** The size of the log's journal. */
  readonly journalBytes: number;
  /** The total for all groups' recent log entries. `tailBytesMax` computes each group's share. */
  readonly tailsBytes: number;
  /** The total for all groups' change feeds. `feedBytesMax` computes each group's share. */
  readonly feedsBytes: number;
  readonly inflightBytesMax: number;
  /** The total for partially received commands on all connections. */
  readonly inputBytesMax: number;
  /** The total for all clients, including `inputBytesMax`, while the data uses all of `memory.max`. */
  readonly clientBytesMax: number;
  /** The total for buffers that wait to be used again (foundation/base/buffer-pool.ts). */
  readonly poolBytesMax: number;
  /** The total for the decompressed blocks of hot strings (shard/store/table/plain-blocks.ts). */
  readonly plainBlocksBytesMax: number;
  /** Whether V8's young generation is kept small, which costs CPU time. */
  readonly keepsYoungGenerationSmall: boolean;
  /** Whether V8's old generation may grow more between collections, which saves CPU time. */
  readonly collectsOldGenerationRarely: boolean;
  /** Whether checkpoints are compressed in a worker thread, which relieves the event loop but takes memory. */
  readonly compressesInBackground: boolean;
}

/**
 * `memoryMax` is the `memory.max` setting. 0 means no limit, and so does an `auto` that the caller hasn't replaced with
 * a number.
 */
export function memoryPlan(memoryMax: number | 'auto'): MemoryPlan {
  if (memoryMax === 0 || memoryMax === 'auto')
    return {
      journalBytes: JOURNAL_BYTES_MAX,
      tailsBytes: Infinity,
      feedsBytes: Infinity,
      inflightBytesMax: Infinity,
      inputBytesMax: INPUT_BYTES_MAX,
      clientBytesMax: Infinity,
      poolBytesMax: POOL_BYTES_MAX,
      plainBlocksBytesMax: PLAIN_BLOCKS_BYTES_MAX,
      keepsYoungGenerationSmall: false,
      collectsOldGenerationRarely: true,
      compressesInBackground: true,
    };
  const divided = FIXED_BYTES + memoryMax * GROWING_RATIO;
  const isTight = memoryMax < GARBAGE_FREE_FROM_BYTES;
  const share = isTight ? JOURNAL_SHARE.tight : JOURNAL_SHARE.ample;
  return {
    journalBytes: between(JOURNAL_BYTES_MIN, powerBelow(divided * share), JOURNAL_BYTES_MAX),
    tailsBytes: Math.floor(divided / 12),
    feedsBytes: Math.floor(divided / 16),
    inflightBytesMax: Math.max(INFLIGHT_BYTES_MIN, Math.floor(divided / 8)),
    inputBytesMax: Math.min(INPUT_BYTES_MAX, Math.floor(divided / 8)),
    clientBytesMax: Math.floor(divided / 2),
    poolBytesMax: Math.min(POOL_BYTES_MAX, Math.floor(divided / 6)),
    plainBlocksBytesMax: between(
      PLAIN_BLOCKS_BYTES_MIN,
      Math.floor(memoryMax * PLAIN_BLOCKS_RATIO),
      PLAIN_BLOCKS_BYTES_MAX,
    ),
    keepsYoungGenerationSmall: isTight,
    collectsOldGenerationRarely: memoryMax >= RARE_COLLECTIONS_FROM_BYTES,
    compressesInBackground: !isTight,
  };
}

/** How many bytes of recent log entries each group may keep, if the node has this many groups. */
export function tailBytesMax({ tailsBytes }: MemoryPlan, groups: number): number {
  return between(TAIL_BYTES_MIN, Math.floor(tailsBytes / Math.max(1, groups)), TAIL_BYTES_MAX);
}

/**
 * With `--storage memory`, how much log each shard keeps when no follower or backup needs more. It takes the place of
 * the journal's and LevelDB's buffers. A follower that is further behind when the leader changes needs a snapshot.
 */
export function inMemoryLogBytes({ tailsBytes }: MemoryPlan, groups: number): number {
  return between(TAIL_BYTES_MIN / 4, Math.floor((2 * tailsBytes) / Math.max(1, groups)), 4 * TAIL_BYTES_MAX);
}

/**
 * The size of each group's change feed, if the node has this many groups. `settingBytes` is the `feed.bytesMax`
 * setting.
 */
export function feedBytesMax({ feedsBytes }: MemoryPlan, groups: number, settingBytes: number): number {
  const share = Math.max(FEED_BYTES_MIN, Math.floor(feedsBytes / Math.max(1, groups)));
  return Math.min(settingBytes, share);
}

function between(low: number, value: number, high: number): number {
  return Math.min(high, Math.max(low, value));
}

/** The largest power of two up to `value`. */
function powerBelow(value: number): number {
  return 2 ** Math.floor(Math.log2(value));
}

// ---- machine memory -------------------------------------------------------------------------------------------------
//
// Fits a node into the memory of its machine or container, by computing the default `memory.max` and checking the
// minimum that a node needs (docs/design/memory.md#small-machines). `availableBytes` is always the memory for one
// process.

/** What a process needs regardless of its data. */
const PROCESS_BYTES = 256 * MIB;
/**
 * What scripts add to `PROCESS_BYTES`. One script may allocate 256 MiB on every replica, and the cache of compiled
 * scripts holds 64 MiB. The rest of that comes from the room for garbage, which a script collects when memory is short.
 */
const SCRIPTS_BYTES = 192 * MIB;
const AVAILABLE_BYTES_MIN = 320 * MIB;
/** What a request may use on a node that has nothing beyond `PROCESS_BYTES` and its data. */
const WORK_BYTES_MIN = 32 * MIB;
/** With less memory, V8's own heap limit may be too low for a script of the default size, however small the tables are. */
export const AVAILABLE_BYTES_FOR_SCRIPTS = 1024 * MIB;
/**
 * The lowest default for `memory.max`. It matters for an embedded node, which starts no matter how little memory the
 * machine has. It must not be 0, which would mean no limit.
 */
const DEFAULT_BYTES_MIN = 16 * MIB;

type Storage = NodeSettings['storage'];

/**
 * `factor` is how many bytes the process uses per byte of `memory.max`. `share` is the largest fraction of the
 * machine's memory that the default uses. While a replica or a backup catches up, an in-memory node also holds up to
 * 1.5 times its shards' budgets, which are 7/8 of `memory.max`, in checkpoints and log entries.
 */
const BY_STORAGE = { disk: { factor: 1.15, share: 2 / 3 }, memory: { factor: 2.5, share: 1 / 4 } } as const;
/** The largest share if the rest is needed: for the scripts of a small node, or for an embedded node's application. */
const MODEST_SHARE = 1 / 2;

/** The value of `memory.max: auto`. It never decreases as the available memory grows. */
export function defaultMemoryMax(storage: Storage, availableBytes: number, isEmbedded = false): number {
  const isModest = isEmbedded || availableBytes < AVAILABLE_BYTES_FOR_SCRIPTS;
  const bytes = Math.min(
    availableBytes * Math.min(BY_STORAGE[storage].share, isModest ? MODEST_SHARE : 1),
    fittingBytes(storage, availableBytes),
    fittingBytes(storage, Math.max(availableBytes, AVAILABLE_BYTES_FOR_SCRIPTS) - SCRIPTS_BYTES),
  );
  return Math.floor(Math.max(DEFAULT_BYTES_MIN, bytes));
}

/**
 * The highest `work.memoryMax` that fits into a process, up to the default, in whole MiB. `memory.max` must be the
 * process's own share. A lower one leaves more room, but V8's heap may take only a part of a small container.
 */
export function workMemoryRoom({ storage, memory }: NodeSettings, availableBytes: number): number {
  const { requestMemoryBytesMax } = DEFAULT_WORK_LIMITS;
  if (availableBytes >= AVAILABLE_BYTES_FOR_SCRIPTS) return requestMemoryBytesMax;
  const max = memory.max === 'auto' ? defaultMemoryMax(storage, availableBytes) : memory.max;
  const spareBytes = Math.max(0, availableBytes - residentBytesBound(storage, max, 1, false));
  const bytes = WORK_BYTES_MIN + ((requestMemoryBytesMax - WORK_BYTES_MIN) * spareBytes) / SCRIPTS_BYTES;
  const heapBytes = (requestMemoryBytesMax * availableBytes) / AVAILABLE_BYTES_FOR_SCRIPTS;
  return MIB * Math.floor(Math.max(WORK_BYTES_MIN, Math.min(bytes, heapBytes)) / MIB);
}

/** The memory with which a process can run the requests of a shard whose `work.memoryMax` is `workBytes`. */
export function availableBytesFor({ storage, memory }: NodeSettings, workBytes: number): number {
  const scale = workBytes / DEFAULT_WORK_LIMITS.requestMemoryBytesMax;
  const max = memory.max === 'auto' ? 0 : memory.max;
  const extraBytes = workBytes - DEFAULT_WORK_LIMITS.requestMemoryBytesMax;
  const scriptsBytes = extraBytes > 0 ? SCRIPTS_BYTES + extraBytes : scale * SCRIPTS_BYTES;
  const bytes = max * BY_STORAGE[storage].factor + PROCESS_BYTES + scriptsBytes;
  return MIB * Math.ceil(Math.max(bytes, Math.max(1, scale) * AVAILABLE_BYTES_FOR_SCRIPTS) / MIB);
}

/** The largest `memory.max` with which the process stays within `availableBytes`. */
function fittingBytes(storage: Storage, availableBytes: number): number {
  return (availableBytes - PROCESS_BYTES) / BY_STORAGE[storage].factor;
}

/**
 * The documented bound on the resident memory of a server with this many processes. `memoryMax` is their total, and 0
 * means no limit.
 */
export function residentBytesBound(
  storage: Storage,
  memoryMax: number,
  processes: number,
  withScripts: boolean,
): number {
  const processBytes = PROCESS_BYTES + (withScripts ? SCRIPTS_BYTES : 0);
  return Math.floor((memoryMax || Infinity) * BY_STORAGE[storage].factor + processes * processBytes);
}

/**
 * Above this use, a server collects garbage and disconnects clients (docs/design/requests.md#near-the-memory-limit).
 * The rest of the limit is for what each process allocates before that takes effect. Above 1 GiB, the margin is that of
 * memory pressure (cluster/replicas/memory-guard.ts), so that clients are disconnected before keys are evicted.
 */
export function clientCeilingBytes(limitBytes: number, processes: number): number {
  const marginBytes = Math.min(limitBytes / 8, 64 * MIB + limitBytes / 16);
  return limitBytes - Math.max(processes * 48 * MIB, marginBytes);
}

/** What a process takes without data, clients and code. */
const IDLE_PROCESS_BYTES = 112 * MIB;
/** What Linux accepts on a new connection before the node has read any of it. */
const RECEIVE_BUFFER_BYTES = 128 * 1024;

export interface ConnectionRoom {
  /** The memory for open connections, without their requests and replies. */
  readonly bytesMax: number;
  readonly countMax: number;
  /** Closed connections whose replies the kernel still keeps. They count as Redis clients toward `countMax`. */
  readonly closedCount?: number;
}

/**
 * How many client connections fit into a process's memory. If the kernel's buffers count toward the limit
 * (`countsSockets`), all clients must be able to send at once, because a node can't stop them.
 */
export function connectionRoom(
  { storage, memory }: NodeSettings,
  availableBytes: number,
  countsSockets: boolean,
): ConnectionRoom {
  const bytesMax = availableBytes / 8;
  const dataBytes =
    memory.max === 'auto' ? 0 : memory.max * (storage === 'disk' ? 1 : BY_STORAGE.memory.factor);
  const spareBytes = Math.max(availableBytes / 4, availableBytes - dataBytes - IDLE_PROCESS_BYTES);
  return { bytesMax, countMax: countsSockets ? Math.floor(spareBytes / RECEIVE_BUFFER_BYTES) : Infinity };
}

export interface MemoryCheck {
  /** Why the server must not start, or null if it can. */
  readonly problem: string | null;
  readonly warnings: readonly string[];
}

/** `processes` is the number of processes that share the server's `memory.max`. */
export function checkMemory(
  { storage, memory }: NodeSettings,
  processes: number,
  availableBytes: number,
): MemoryCheck {
  const has = `${mibText(availableBytes)} of memory is available to each node on this machine or container`;
  if (availableBytes < AVAILABLE_BYTES_MIN) {
    return {
      problem: `only ${has}, and a node needs at least ${mibText(AVAILABLE_BYTES_MIN)}: raise the memory limit, or run fewer nodes here`,
      warnings: [],
    };
  }
  const warnings: string[] = [];
  const max = memory.max === 'auto' ? defaultMemoryMax(storage, availableBytes) : memory.max / processes;
  const fitting = fittingBytes(storage, availableBytes);
  if (max > fitting) {
    warnings.push(
      `${has}, so the node may be killed before memory.max is reached; set memory.max to at most ${mibText(fitting * processes)}, or to auto`,
    );
  }
  const lacksScriptMemory =
    availableBytes >= AVAILABLE_BYTES_FOR_SCRIPTS &&
    max <= fitting &&
    max > fittingBytes(storage, availableBytes - SCRIPTS_BYTES);
  if (lacksScriptMemory) {
    warnings.push(
      `${has}, and this memory.max doesn't leave the ${mibText(SCRIPTS_BYTES)} that Lua scripts may use, so one script can crash every replica: ` +
        'set memory.max to auto, or lower work.memoryMax',
    );
  }
  return { problem: null, warnings };
}

function mibText(bytes: number): string {
  return `${Math.floor(bytes / MIB)} MiB`;
}
