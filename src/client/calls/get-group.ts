/** Items of a batch that one get reads (docs/design/clients.md#batches-of-reads). */
import { FURTHER_KEYS_MAX } from '../../foundation/cache-codec/index.js';
import type { FurtherReads, OperationReply } from '../connections/operation.js';
import type { Call } from './call.js';
import { NO_ITEM } from './item-lists.js';

const KEY_BYTES_ENOUGH = 16 * 1024;

export interface GetGroupOwner {
  onItemReply(item: number, reply: OperationReply, key: Uint8Array): void;
  /** Passes a get for the item to `add`. */
  separateItem(item: number, add: (get: Call<unknown>) => number): void;
}

export class GetGroup implements FurtherReads {
  /** The keys of the items after the first. */
  readonly keys: Uint8Array[] = [];
  bytes = 0;
  /** Those items, or `NO_ITEM` once they have a result or a get of their own. */
  private readonly items: number[] = [];

  constructor(
    readonly firstItem: number,
    private readonly owner: GetGroupOwner,
  ) {}

  get isFull(): boolean {
    return this.keys.length === FURTHER_KEYS_MAX || this.bytes >= KEY_BYTES_ENOUGH;
  }

  add(item: number, key: Uint8Array): void {
    this.items.push(item);
    this.keys.push(key);
    this.bytes += key.length;
  }

  onReply(position: number, reply: OperationReply): void {
    const item = this.items[position] ?? NO_ITEM;
    if (item === NO_ITEM) return;
    this.items[position] = NO_ITEM;
    this.owner.onItemReply(item, reply, this.keys[position] as Uint8Array);
  }

  separate(add: Parameters<FurtherReads['separate']>[0]): void {
    this.takeRest((item, position) => this.owner.separateItem(item, (get) => add(position, get)));
  }

  /** Visits the further items that still depend on the group's get. */
  takeRest(visit: (item: number, position: number) => void): void {
    this.items.splice(0).forEach((item, position) => item !== NO_ITEM && visit(item, position));
  }
}
