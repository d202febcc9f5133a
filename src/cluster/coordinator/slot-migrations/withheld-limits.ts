/**
 * A slot migration may leave a shard above its part of a prefix's limit. The other shard then withholds as much of its own
 * part. This returns those bytes once the excess is gone (docs/design/memory.md#prefix-limits).
 *
 * An excess can't grow, so a leader may answer from its applied state, which lets idle shards quiesce. Results and commands
 * carry the shard's epoch, so a late one has no effect after another migration.
 */
import { ByteWriter, gather, hasSlots, type GroupId, type MonoMs } from '../../../foundation/base/index.js';
import type { MetaState } from '../../meta/index.js';
import {
  amountOf,
  combineAmounts,
  encodeLowerWithheld,
  encodeReadWithheld,
  readWithheldStatus,
  type WithheldStatus,
} from '../../../shard/protocol/index.js';
import { rulesOf } from '../../../foundation/settings/index.js';
import type { CoordinatorPorts } from '../ports.js';

const ROUND_MS = 2000;

export class WithheldLimits {
  /** The shards' epochs when `involved` was last set. */
  private epochs = '';
  /** The shards that may withhold bytes or have an excess. It is empty if none withholds any. */
  private involved: readonly GroupId[] = [];
  private dueMs: MonoMs = 0;
  private isAsking = false;

  constructor(private readonly ports: Pick<CoordinatorPorts, 'askShard'>) {}

  forget(): void {
    this.epochs = '';
  }

  poll(state: MetaState, nowMs: MonoMs): void {
    if (this.isAsking || nowMs < this.dueMs) return;
    this.dueMs = nowMs + ROUND_MS;
    const epochs = epochsOf(state);
    if (epochs !== this.epochs) {
      this.epochs = epochs;
      const hasLimits = rulesOf(state.settings).some(({ maxMemoryBytes }) => (maxMemoryBytes ?? 0) > 0);
      // Only a shard that has taken part in a slot migration has an epoch, and can withhold bytes.
      this.involved = state.shards
        .filter((shard) => hasLimits && hasSlots(shard) && shard.epoch !== undefined)
        .map(({ id }) => id);
    }
    if (this.involved.length === 0) return;
    this.isAsking = true;
    const statuses = new Map<GroupId, WithheldStatus>();
    const w = new ByteWriter(16);
    encodeReadWithheld(w);
    const ask = (shard: GroupId, done: () => void): void =>
      this.ports.askShard(shard, w.view(), (result) => {
        const status = readWithheldStatus(result);
        if (status !== null && status.epoch === state.shards.find(({ id }) => id === shard)?.epoch)
          statuses.set(shard, status);
        done();
      });
    gather(this.involved, ask, () => {
      this.isAsking = false;
      if (statuses.size === this.involved.length && epochs === this.epochs) this.lower(statuses);
    });
  }

  /** An excess can't grow, so a sum that is out of date is only too high. A lost command is sent again in the next round. */
  private lower(statuses: ReadonlyMap<GroupId, WithheldStatus>): void {
    const all = [...statuses];
    const excess = combineAmounts(
      all.map(([, status]) => status.excess),
      (a, b) => a + b,
    );
    const isWithholding = all.some(([, { withheld }]) => withheld.length > 0);
    this.involved = all
      .filter(([, status]) => isWithholding && status.withheld.length + status.excess.length > 0)
      .map(([shard]) => shard);
    for (const [shard, { epoch, withheld }] of all) {
      if (withheld.every(({ prefix, amount }) => amount <= amountOf(excess, prefix))) continue;
      const w = new ByteWriter(64);
      encodeLowerWithheld(w, epoch, excess);
      this.ports.askShard(shard, w.view(), () => undefined);
    }
  }
}

function epochsOf({ shards }: MetaState): string {
  return shards.map(({ id, epoch = 0 }) => `${id}:${epoch}`).join();
}
