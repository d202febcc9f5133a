/**
 * Fits a node into the memory of its machine or container: the default of `memory.max`, and the minimum that a node needs
 * (docs/decisions/0085-small-machines.md). Pure. `availableBytes` is always the memory for one process.
 */
import type { NodeSettings } from './schema.js';

const MIB = 1024 * 1024;

/** What a process needs regardless of its data (memory-plan.ts). */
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
