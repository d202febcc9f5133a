/** Describes a shard's size to the code that writes its checkpoints and applies its entries. */
import type { Kv } from '../../shard/kv/index.js';
import type { StateSize } from '../group/index.js';
import { pinsTooMuch, shardBytesMax } from './memory/pinned-memory.js';

export class ShardSize implements StateSize {
  constructor(private readonly kv: Kv) {}

  get bytes(): number {
    return this.kv.bytes;
  }

  get coldBytes(): number {
    return this.kv.figures().coldBytes;
  }

  get charge(): number {
    return this.kv.charge;
  }

  get chargeMax(): number {
    return shardBytesMax(this.kv.budget);
  }

  get loadingCharge(): number {
    return this.kv.loadingCharge;
  }

  get isMigrating(): boolean {
    return this.kv.ownership.next !== null;
  }

  get isDroppingMigrated(): boolean {
    return this.kv.isDroppingOrphans;
  }

  get pinsTooMuch(): boolean {
    return pinsTooMuch(this.kv);
  }

  mustWaitForDisk(wake: () => void): boolean {
    return this.kv.coldTier?.deps.store.mustWait(wake) === true;
  }
}
