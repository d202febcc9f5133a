/**
 * Splits the keys of a command by shard; each shard gets one part, with its keys in the command's order. One splitter
 * serves all connections: it holds the parts of the command that was split last, in arrays that are used again.
 */
import { assert, slotOfKey, type Slot } from '../../../base/index.js';
import type { CommandGateway } from '../../../gateway/index.js';
import type { Arguments } from '../../../kv/index.js';

const KEYS_INITIAL = 64;
/** Arrays of more keys are given back after the command. */
const KEYS_KEPT_MAX = 64 * 1024;

export class KeySplitter {
  /** Keys of the command. */
  keyCount = 0;
  /** 0 when the shard map is not known. */
  partCount = 0;
  /** The part of each key. */
  private part = new Int32Array(KEYS_INITIAL);
  /** The next key of the same part; -1 for the last. */
  private next = new Int32Array(KEYS_INITIAL);
  private readonly partOfShard = new Map<number, number>();
  private slot: Slot[] = [];
  private head: number[] = [];
  private last: number[] = [];
  private count: number[] = [];

  /** The keys are the arguments `first`, `first + step` and so on, before `end`. */
  split(gateway: CommandGateway, args: Arguments, first: number, step: number, end = args.count): void {
    this.reset(Math.floor((end - first) / step));
    for (let key = 0, at = first; key < this.keyCount; key++, at += step) {
      const slot = slotOfKey(args.bytes, args.start(at), args.end(at));
      const shard = gateway.shardOf(slot);
      if (shard < 0) {
        this.partCount = 0;
        return;
      }
      this.add(key, shard, slot);
    }
  }

  /** A slot of the part's shard. */
  slotOf(part: number): Slot {
    return this.slot[part] as Slot;
  }

  countOf(part: number): number {
    return this.count[part] as number;
  }

  /** Keys of a part, as positions in the command's list of keys: `for (k = headOf(p); k >= 0; k = nextOf(k))`. */
  headOf(part: number): number {
    return this.head[part] as number;
  }

  nextOf(key: number): number {
    return this.next[key] as number;
  }

  /** A copy of the part of each key, to put the results in the order of the keys. */
  takePartOfKey(): Int32Array {
    return this.part.slice(0, this.keyCount);
  }

  private reset(keyCount: number): void {
    this.keyCount = keyCount;
    this.partCount = 0;
    this.partOfShard.clear();
    const capacity = this.part.length;
    if (keyCount <= capacity && capacity <= KEYS_KEPT_MAX) return;
    const wanted = Math.max(keyCount, KEYS_INITIAL);
    this.part = new Int32Array(wanted);
    this.next = new Int32Array(wanted);
  }

  private add(key: number, shard: number, slot: Slot): void {
    assert(key < this.part.length, 'more keys than were counted');
    let part = this.partOfShard.get(shard);
    if (part === undefined) {
      part = this.partCount++;
      this.partOfShard.set(shard, part);
      this.slot[part] = slot;
      this.head[part] = key;
      this.count[part] = 0;
    } else {
      this.next[this.last[part] as number] = key;
    }
    this.last[part] = key;
    this.next[key] = -1;
    this.count[part] = (this.count[part] as number) + 1;
    this.part[key] = part;
  }
}
