/** How much memory a node uses, and how it divides that memory. */
import type { NodeSettings } from './schema.js';

// ---- memory plan ------------------------------------------------------------------------------------------------
//
// Divides the memory that a node may use in addition to its tables, so that the process stays below
// `memory.max` x 1.15 + 256 MiB (docs/decisions/0011-budgets.md). The program itself needs about 120 MiB of the
// 256. Half of the rest is divided here, and half is left for memory that is not counted: frames, batches,
// garbage.
//
// Invariant: a higher `memory.max` never gives any part less, and no part gets more than it has without a limit.

const MIB = 1024 * 1024;

const FIXED_BYTES = 64 * MIB;
/** Share of `memory.max`: less than half of the additional 15 %. */
const GROWING_RATIO = 1 / 16;

/**
 * The log's journal. The entries in it are also in memory until they are drained, and LevelDB's buffers grow with it: together
 * up to twice its size.
 */
const JOURNAL_BYTES_MIN = 2 * MIB;
const JOURNAL_BYTES_MAX = 16 * MIB;
/** Share of the divided memory for the journal. */
const JOURNAL_SHARE = { tight: 1 / 32, ample: 1 / 8 };
/** Recent entries of a group's log that are kept in memory, to be sent without reading the disk: at least one entry. */
const TAIL_BYTES_MIN = MIB / 4;
const TAIL_BYTES_MAX = 4 * MIB;
/** Commands that are not answered yet: at least one with a value of the largest size. */
const INFLIGHT_BYTES_MIN = 8 * MIB;

/** Commands that have arrived in part (base/input-budget.ts). A single command of the largest size may exceed it. */
const INPUT_BYTES_MAX = 256 * MIB;

/** From this `memory.max` on garbage fits into the additional 15 %, so V8 keeps its default settings. */
const GARBAGE_FREE_FROM_BYTES = 4096 * MIB;

/**
 * From this `memory.max` on, the old generation may triple between collections, which takes about 70 MiB. By its own rules V8
 * marks the whole heap after every few megabytes of buffers, about once a second under load.
 */
const RARE_COLLECTIONS_FROM_BYTES = 2048 * MIB;

/** A smaller feed would not keep changes for a useful time. */
const FEED_BYTES_MIN = 4 * 1024;

export interface MemoryPlan {
  /** The size of the log's journal. */
  readonly journalBytes: number;
  /** Recent log entries of all groups together; `tailBytesMax` gives the part of each. */
  readonly tailsBytes: number;
  /** Change feeds of all groups together; `feedBytesMax` gives the part of each. */
  readonly feedsBytes: number;
  readonly inflightBytesMax: number;
  /** Commands that have arrived in part, over all connections. */
  readonly inputBytesMax: number;
  /** Whether V8's young generation is kept small, which costs processor time. */
  readonly keepsYoungGenerationSmall: boolean;
  /** Whether V8's old generation may grow further between collections, which saves processor time. */
  readonly collectsOldGenerationRarely: boolean;
  /** Growth of buffers after which dead ones are collected; Infinity: V8 decides. */
  readonly deadBufferBytesMax: number;
}

/** `memoryMax`: the setting `memory.max`. 0 means no limit, and so does `auto` if the machine's memory is unknown. */
export function memoryPlan(memoryMax: number | 'auto'): MemoryPlan {
  if (memoryMax === 0 || memoryMax === 'auto')
    return {
      journalBytes: JOURNAL_BYTES_MAX,
      tailsBytes: Infinity,
      feedsBytes: Infinity,
      inflightBytesMax: Infinity,
      inputBytesMax: INPUT_BYTES_MAX,
      keepsYoungGenerationSmall: false,
      collectsOldGenerationRarely: true,
      deadBufferBytesMax: Infinity,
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
    keepsYoungGenerationSmall: isTight,
    collectsOldGenerationRarely: memoryMax >= RARE_COLLECTIONS_FROM_BYTES,
    deadBufferBytesMax: isTight ? Math.floor(divided / 8) : Infinity,
  };
}

/** The recent log entries that each group may keep, when the node has this many groups. */
export function tailBytesMax({ tailsBytes }: MemoryPlan, groups: number): number {
  return between(TAIL_BYTES_MIN, Math.floor(tailsBytes / Math.max(1, groups)), TAIL_BYTES_MAX);
}

/**
 * Size of the change feed that each group may keep, when the node has this many groups. `settingBytes`: the
 * setting `feed.bytesMax`.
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

// ---- machine memory ---------------------------------------------------------------------------------------------
//
// Fits a node into the memory of its machine or container: the default of `memory.max`, and the minimum that a node needs
// (docs/decisions/0085-small-machines.md). Pure. `availableBytes` is always the memory for one process.

/** What a process needs regardless of its data. */
const PROCESS_BYTES = 256 * MIB;
/** One script may allocate 256 MiB on every replica, and the cache of compiled scripts holds 64 MiB. */
const SCRIPTS_BYTES = 320 * MIB;
const AVAILABLE_BYTES_MIN = 320 * MIB;
/** With less, V8's own heap limit may be too low for a script, however small the tables are. */
export const AVAILABLE_BYTES_FOR_SCRIPTS = 1024 * MIB;
/** For an embedded node, which starts on any machine. It must not be 0, which means no limit. */
const DEFAULT_BYTES_MIN = 16 * MIB;

type Storage = NodeSettings['storage'];

/**
 * `factor`: bytes of the process for each byte of `memory.max`. `share`: the part of the machine that the default takes at
 * most. A node in memory also holds its log and its checkpoints.
 */
const BY_STORAGE = { disk: { factor: 1.15, share: 1 / 2 }, memory: { factor: 4, share: 1 / 6 } } as const;

/** What `memory.max: auto` stands for. More memory never gives less. */
export function defaultMemoryMax(storage: Storage, availableBytes: number): number {
  const bytes = Math.min(
    availableBytes * BY_STORAGE[storage].share,
    fittingBytes(storage, availableBytes),
    fittingBytes(storage, Math.max(availableBytes, AVAILABLE_BYTES_FOR_SCRIPTS) - SCRIPTS_BYTES),
  );
  return Math.floor(Math.max(DEFAULT_BYTES_MIN, bytes));
}

/** The largest `memory.max` with which the process stays within `availableBytes`. */
function fittingBytes(storage: Storage, availableBytes: number): number {
  return (availableBytes - PROCESS_BYTES) / BY_STORAGE[storage].factor;
}

export interface MemoryCheck {
  /** Why the server must not start; null: it may. */
  readonly problem: string | null;
  readonly warnings: readonly string[];
}

/** `processes`: how many share the server's `memory.max`. */
export function checkMemory(
  { storage, memory }: NodeSettings,
  processes: number,
  availableBytes: number,
): MemoryCheck {
  const has = `${mibText(availableBytes)} of memory are available to each node on this machine or container`;
  if (availableBytes < AVAILABLE_BYTES_MIN) {
    const needs = `${mibText(AVAILABLE_BYTES_MIN)}, or ${mibText(AVAILABLE_BYTES_FOR_SCRIPTS)} with Lua scripts`;
    return {
      problem: `only ${has}, and a node needs at least ${needs}: raise the limit, or run fewer nodes here`,
      warnings: [],
    };
  }
  const warnings: string[] = [];
  const max = memory.max === 'auto' ? defaultMemoryMax(storage, availableBytes) : memory.max / processes;
  const fitting = fittingBytes(storage, availableBytes);
  if (max > fitting) {
    warnings.push(
      `${has}, so the node may be killed before memory.max is reached: set it to at most ${mibText(fitting * processes)}, or to auto`,
    );
  }
  const lacksScriptMemory =
    availableBytes < AVAILABLE_BYTES_FOR_SCRIPTS ||
    (max <= fitting && max > fittingBytes(storage, availableBytes - SCRIPTS_BYTES));
  if (lacksScriptMemory) {
    warnings.push(
      `${has}, which doesn't leave the ${mibText(SCRIPTS_BYTES)} that Lua scripts may use, so one script can crash every replica: ` +
        `give each node at least ${mibText(AVAILABLE_BYTES_FOR_SCRIPTS)} and the default memory.max, or run \`quorate config set scripts.enabled false\``,
    );
  }
  return { problem: null, warnings };
}

function mibText(bytes: number): string {
  return `${Math.floor(bytes / MIB)} MiB`;
}
