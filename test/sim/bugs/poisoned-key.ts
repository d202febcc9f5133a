/** A planted bug: on chosen nodes, the state machine throws when a command touches a key that contains `poison`. */
import type { Kv } from '../../../src/shard/kv/index.js';
import { ShardState } from '../../../src/shard/kv/state/shard-state.js';
import type { CreateSimNode, Machine } from '../world/cluster.js';
import { nodeUnderTest } from '../worlds/node-under-test.js';

export class PoisonedKey {
  /** How often the bug was hit. */
  hits = 0;
  private readonly addresses = new Set<string>();
  /** Keyed by feed, because a state machine keeps its feed when a snapshot replaces its state. */
  private readonly owners = new WeakMap<object, { readonly kv: Kv; readonly address: string }>();
  private readonly original = Object.getOwnPropertyDescriptor(
    ShardState.prototype,
    'find',
  ) as PropertyDescriptor;

  constructor() {
    const find = this.original.value as ShardState['find'];
    const check = (state: ShardState, key: Uint8Array): void => this.check(state, key);
    ShardState.prototype.find = function (this: ShardState, bytes, start, end, nowMs) {
      check(this, bytes.subarray(start, end));
      return find.call(this, bytes, start, end, nowMs);
    };
  }

  readonly createNode: CreateSimNode = (ports, settings, onRaft, onKv) =>
    nodeUnderTest(null)(ports, settings, onRaft, (kv) => {
      this.owners.set(kv.feed, { kv, address: settings.grpc });
      onKv(kv);
    });

  /** From now on exactly these machines have the bug. */
  plantOn(...machines: readonly Machine[]): void {
    this.addresses.clear();
    for (const { settings } of machines) this.addresses.add(settings.grpc);
  }

  remove(): void {
    Object.defineProperty(ShardState.prototype, 'find', this.original);
  }

  private check(state: ShardState, key: Uint8Array): void {
    const owner = this.owners.get(state.feed);
    if (owner === undefined || !this.addresses.has(owner.address)) return;
    const isInCommand = state.isReading || owner.kv.runningPosition >= 0;
    if (!isInCommand || !Buffer.from(key).includes('poison')) return;
    this.hits++;
    throw new TypeError('planted bug');
  }
}
