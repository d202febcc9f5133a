/**
 * Deliberate bugs in the state machine that prove that the checkers can detect them.
 *
 * - `ignore_sessions`: session fields are ignored when an entry is applied, so a retried write applies twice.
 * - `ignore_databases`: every write goes to database 0, while reads use the selected database.
 * - `keep_half_scripts`: the writes of a failed script aren't rolled back.
 * - `misplace_elements`: a long list inserts an element one position too early, on all replicas.
 */
import {
  appendCommand,
  beginEntry,
  ByteReader,
  ByteWriter,
  finishEntry,
} from '../../../src/foundation/base/index.js';
import {
  appendWithoutSession,
  hasSession,
  isWriteOp,
  putDatabase,
} from '../../../src/shard/protocol/index.js';
import { createKv, type Kv, type KvOptions } from '../../../src/shard/kv/index.js';
import type { LocalState } from '../../../src/shard/kv/commands/command-context.js';
import { List } from '../../../src/shard/store/types/list.js';
import type { Swarm } from '../random-runs/swarm.js';
import type { FaultKind } from '../faults/fault-plan.js';

export const KV_BUGS = [
  'ignore_sessions',
  'ignore_databases',
  'keep_half_scripts',
  'misplace_elements',
] as const;
export type KvBug = (typeof KV_BUGS)[number];
/** The faults that trigger each bug. */
export const KV_BUG_FAULTS: Readonly<Record<KvBug, readonly FaultKind[]>> = {
  ignore_sessions: ['isolate_leader', 'cut_client', 'crash'],
  ignore_databases: ['crash'],
  keep_half_scripts: ['crash'],
  misplace_elements: ['crash'],
};

/** Enables the clients that can detect the bug, if most runs don't include them. */
export function swarmFor(bug: KvBug): Partial<Swarm> {
  return bug === 'misplace_elements' ? { hasCollections: true, memory: null } : {};
}

export function isKvBug(name: string): name is KvBug {
  return (KV_BUGS as readonly string[]).includes(name);
}

/** The real state machine with one planted bug. */
export function brokenKv(bug: KvBug, options: KvOptions): Kv {
  const kv = createKv(options);
  const { apply } = kv;
  if (bug === 'keep_half_scripts') {
    kv.apply = (...entry) => {
      // A snapshot replaces the state.
      (kv as Kv & LocalState).state.rollBack = function* () {};
      apply.apply(kv, entry);
    };
    return kv;
  }
  if (bug === 'misplace_elements') {
    kv.apply = (...entry) => {
      const { insert } = List.prototype;
      List.prototype.insert = function (index, ...element) {
        insert.call(this, this.isPacked ? index : Math.max(0, index - 1), ...element);
      };
      try {
        apply.apply(kv, entry);
      } finally {
        List.prototype.insert = insert;
      }
    };
    return kv;
  }
  const change = bug === 'ignore_sessions' ? appendWithoutItsSession : appendForFirstDatabase;
  kv.apply = (index, term, data, results) =>
    apply.call(kv, index, term, changeCommands(data, change), results);
  return kv;
}

/** Appends a modified copy of the command in `bytes[start, end)`. */
type ChangeCommand = (w: ByteWriter, bytes: Uint8Array, start: number, end: number) => void;

function appendWithoutItsSession(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  if (end - start >= 4 && hasSession(bytes, start)) appendWithoutSession(w, bytes, start, end);
  else w.bytes(bytes, start, end);
}

function appendForFirstDatabase(w: ByteWriter, bytes: Uint8Array, start: number, end: number): void {
  w.bytes(bytes, start, end);
  if (end - start >= 4 && isWriteOp(bytes[start] as number)) putDatabase(w.buffer, 0, 0);
}

/** Returns a copy of the entry with `change` applied to each command. */
function changeCommands(data: Uint8Array, change: ChangeCommand): Uint8Array {
  if (data.length === 0) return data;
  const reader = new ByteReader(data);
  reader.skip(1);
  const timestampMs = reader.u64();
  const count = reader.u32();
  const entry = new ByteWriter(data.length);
  const command = new ByteWriter(256);
  beginEntry(entry);
  for (let left = count; left > 0; left--) {
    const length = reader.u32();
    const start = reader.position;
    reader.skip(length);
    command.reset();
    change(command, data, start, start + length);
    appendCommand(entry, command.buffer, 0, command.length);
  }
  finishEntry(entry, timestampMs, count);
  return entry.take();
}
