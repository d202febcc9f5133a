/**
 * A script that needs keys of another shard runs again after they have moved, but only if no later request of its client
 * has run in the meantime (docs/design/moving-keys.md#automatic-placement). So a script's first runs on a node are *trials*:
 * the client's later requests wait for their results. After that, the script is pipelined like any other command.
 * SORT with a key pattern counts as a script here.
 */
import { hashBytes, readU32, type KeyPlacements, type Slot } from '../../../foundation/base/index.js';
import {
  COMMAND_HEADER_BYTES,
  endOfScriptAt,
  isScript,
  isTransaction,
  keyCountOfScriptAt,
} from '../../../shard/protocol/index.js';
import { firstScriptAt, isLikeScript } from '../../../shard/kv/index.js';
import type { ShardMap } from '../../../foundation/topology/index.js';

/** With two shards, an undeclared key is in the script's shard half of the time, so one trial would prove little. */
export const TRIALS = 16;
/** A script that has needed a placement will probably need another one when it gets keys that have none. */
const TRIALS_AFTER_PLACEMENT = 1024;
/** Further scripts get no trials, so that a program which builds a new script for each call is slowed down only once. */
const SCRIPTS_MAX = 1024;

/** Returns where the request's script, or the first script of its transaction, starts. Returns -1 if it has none. */
export function scriptAt(bytes: Uint8Array, start: number, end: number): number {
  if (isTransaction(bytes[start] as number)) return firstScriptAt(bytes, start, end);
  return isLikeScript(bytes, start, end) ? start : -1;
}

export class ScriptTrials {
  /** The trials that are left, by `idOf`. */
  private readonly left = new Map<number, number>();
  private placements: KeyPlacements | null = null;
  private readonly placedSlots = new Set<Slot>();

  constructor(
    private readonly map: () => ShardMap,
    private readonly placer: { isOn(): boolean },
  ) {}

  /** Whether a request for `slot` would be a trial. */
  isTrial(bytes: Uint8Array, start: number, end: number, slot: Slot): boolean {
    const at = scriptAt(bytes, start, end);
    if (at < 0 || this.map().shards.length === 1) return false;
    const id = idOf(bytes, at, this.isPlaced(slot));
    const left = this.left.get(id) ?? (this.left.size < SCRIPTS_MAX ? TRIALS : 0);
    return left > 0 && this.placer.isOn();
  }

  /** Counts a trial that is being sent. */
  onTrial(request: Uint8Array, slot: Slot): void {
    const id = idOf(request, scriptAt(request, 0, request.length), this.isPlaced(slot));
    this.left.set(id, (this.left.get(id) ?? TRIALS) - 1);
  }

  onKeysApart(request: Uint8Array): void {
    const at = scriptAt(request, 0, request.length);
    if (at < 0) return;
    if (this.left.size >= 2 * SCRIPTS_MAX) this.left.clear();
    this.left.set(idOf(request, at, false), TRIALS_AFTER_PLACEMENT).set(idOf(request, at, true), TRIALS);
  }

  private isPlaced(slot: Slot): boolean {
    const { placements } = this.map();
    if (placements !== this.placements) {
      this.placements = placements;
      this.placedSlots.clear();
      for (const placement of placements.list) this.placedSlots.add(placement.slot);
    }
    return this.placedSlots.has(slot);
  }
}

/** A small integer made from the script's digest and its function's name, or from a call's command ID. */
function idOf(bytes: Uint8Array, at: number, isPlaced: boolean): number {
  const digestAt = at + COMMAND_HEADER_BYTES;
  if (!isScript(bytes[at] as number)) return (readU32(bytes, digestAt) & 0x3ffffffe) | Number(isPlaced);
  const nameEnd = Math.min(keyCountOfScriptAt(bytes, digestAt, bytes.length), bytes.length);
  const nameHash = hashBytes(bytes, Math.min(endOfScriptAt(bytes, digestAt, bytes.length), nameEnd), nameEnd);
  return ((readU32(bytes, digestAt) ^ nameHash) & 0x3ffffffe) | Number(isPlaced);
}
