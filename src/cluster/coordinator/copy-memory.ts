/**
 * A slot migration copies keys from a source shard to target shards, which takes extra memory. The code here makes sure
 * that each shard's share of the memory limit allows for the copy, and decides when the copy may continue. It runs on
 * the meta group's leader (docs/design/moving-keys.md#memory).
 */
import {
  areSameSlots,
  containsKeys,
  hasSlots,
  NO_SLOTS,
  slotCountOf,
  type GroupId,
  type SlotRange,
} from '../../foundation/base/index.js';
import {
  firstMembers,
  keysAfter,
  nextShardIdOf,
  openSlotMigration,
  ownershipOf,
  shardWithId,
  takesPart,
  type SlotMigrationPlan,
  type MetaState,
  type WantedSlotMigration,
} from '../meta/index.js';
import {
  hasRoomForCopy,
  HEADROOM_RATIO,
  isCopyGranted,
  whyCopyDoesNotFit,
  type Copy,
  type ShardUse,
  type ShareInputs,
} from './memory-shares.js';
import type { CopyMemory } from './ports.js';
import { ratioOf, SLICE_RATIO_MIN, type CopySize } from './slot-migrations/slices.js';

/**
 * Requests are waiting for an automatic placement, so it copies this much even while a new coordinator is still collecting
 * memory reports. A target that is full rejects the keys.
 */
const UNGRANTED_BYTES_MAX = 1024 * 1024;

type Route = Pick<WantedSlotMigration, 'source' | 'target' | 'nodes'>;
type CopyInputs = ShareInputs & { readonly copy: Copy };

export interface SlotMigrationMemoryDeps {
  readonly state: () => MetaState;
  /** The inputs for computing memory shares. Null while a new coordinator is still collecting reports. */
  readonly inputsOf: (state: MetaState) => ShareInputs | null;
  readonly useOf: (group: GroupId) => ShardUse | undefined;
  /** Asks a shard's leader how its keys are distributed. `done` gets null if there is no response. */
  readonly askUsage: CopyMemory['askUsage'];
}

interface Sent {
  readonly keys: number;
  readonly bytes: number;
}

interface Watched {
  readonly plan: number;
  readonly slice: SlotRange;
  /**
   * The fraction of the source's data that the slice has (see `Copy`). Null until the source has responded.
   */
  ratio: number | null;
  isAsking: boolean;
  /**
   * `formerUses` has the memory reports from before the slice, which may be seconds old. `firstUses` has the first newer
   * report from each shard.
   */
  formerUses?: ReadonlyMap<GroupId, ShardUse>;
  readonly firstUses: Map<GroupId, ShardUse>;
  /** The target shards, once they have been given memory for the copy. Null until then. */
  grantedTo: readonly GroupId[] | null;
  sent: Sent;
  /** Each target's latest memory report, and how much data had been sent when that report was first seen. */
  readonly reports: Map<GroupId, { readonly use: ShardUse; readonly sent: Sent }>;
  /** Targets that have too little memory for the copy to continue. */
  starved: readonly GroupId[];
}

export class SlotMigrationMemory implements CopyMemory {
  private watched: Watched | null = null;

  constructor(private readonly deps: SlotMigrationMemoryDeps) {}

  /** Called when this node is no longer the coordinator. */
  forget(): void {
    this.watched = null;
  }

  /**
   * Adds the active slot migration to the inputs for computing memory shares. The slot migration is left out until the
   * source shard has sent a memory report that is newer than the start of the slot migration.
   */
  withCopy(inputs: ShareInputs): ShareInputs {
    const state = this.deps.state();
    const plan = openSlotMigration(state);
    if (plan === undefined || !needsMemory(plan)) return this.withUnreported(inputs);
    const watched = this.watch(plan);
    const { source, target, phase, placements, movedSlotCount } = plan.slotMigration;
    const targets = placements === null ? [target] : targetsOfPlacement(state, plan);
    if (phase === 'cleaning')
      return { ...this.withUnreported(inputs), copy: { sources: [], targets, ratio: 0 } };
    const { firstUses } = watched;
    watched.formerUses ??= new Map(inputs.uses);
    for (const [group, use] of inputs.uses)
      if (!firstUses.has(group) && use !== watched.formerUses.get(group)) firstUses.set(group, use);
    const sources = placements === null ? [source] : [];
    // A stale report could make the source evict far more than the copy needs.
    if (!this.hasFreshReport(plan))
      return movedSlotCount === 0 ? inputs : { ...inputs, copy: { sources: [], targets, ratio: 0 } };
    const uses = new Map(inputs.uses);
    for (const [group, use] of uses)
      if (watched.starved.includes(group)) uses.set(group, { ...use, neededBytes: use.charge + 1 });
    return {
      ...inputs,
      uses,
      copy: { sources, targets, ratio: watched.ratio ?? 0, firstUses },
    };
  }

  /**
   * Adds the data that the targets have received since their last memory reports. Otherwise, when the copy finishes,
   * their new memory shares wouldn't cover that data.
   */
  private withUnreported(inputs: ShareInputs): ShareInputs {
    if (this.watched === null) return inputs;
    const uses = new Map(inputs.uses);
    const { keys, bytes } = this.watched.sent;
    const grown = (used: number, more: number, budget: number): number =>
      Math.max(used, Math.min(used + more, budget || Infinity));
    for (const [group, { use, sent }] of this.watched.reports) {
      if (uses.get(group) !== use) continue;
      const charge = grown(use.charge, bytes - sent.bytes, use.budgetBytes);
      uses.set(group, { ...use, charge, items: grown(use.items, keys - sent.keys, use.budgetItems) });
    }
    return { ...inputs, uses };
  }

  /**
   * Returns the reason why the `wanted` slot migration wouldn't fit in memory. Returns null if it fits, or if
   * it is too early to tell.
   */
  whyDoesNotFit(state: MetaState, wanted: Route, size: CopySize, evictedRatioMax = Infinity): string | null {
    const { ratio } = size;
    const sliceRatio = Math.min(ratio, Math.max(SLICE_RATIO_MIN, size.indivisibleRatio));
    const inputs = this.inputsFor(state, wanted, { ratio, evictedRatioMax });
    if (inputs === null) return null;
    // The source's nodes free each slice before the next one is copied. Other nodes need memory for all slices.
    const limits = new Map(inputs.limits);
    for (const { node } of shardWithId(inputs, wanted.source)?.replicas ?? []) limits.delete(node);
    return (
      whyCopyDoesNotFit({ ...inputs, limits }) ??
      whyCopyDoesNotFit({ ...inputs, copy: { ...inputs.copy, ratio: sliceRatio } })
    );
  }

  /** Whether a shard's nodes can take `bytes` from the other shards. True if it is too early to tell. */
  fitsPlacement(target: GroupId, bytes: number, evictedRatioMax: number): boolean {
    const inputs = this.deps.inputsOf(this.deps.state());
    if (inputs === null) return true;
    const sources = inputs.shards.map(({ id }) => id).filter((id) => id !== target);
    const total = sources.reduce((sum, id) => sum + (inputs.uses.get(id)?.charge ?? 0), 0);
    const copy = { sources, targets: [target], ratio: bytes / Math.max(1, bytes, total), evictedRatioMax };
    return whyCopyDoesNotFit({ ...inputs, copy }) === null;
  }

  /** The inputs as they would be during a copy that hasn't started. */
  private inputsFor(
    state: MetaState,
    wanted: Route,
    size: Pick<Copy, 'ratio' | 'evictedRatioMax'>,
  ): CopyInputs | null {
    const id = wanted.target || nextShardIdOf(state);
    const members = firstMembers(wanted.nodes.map((node, i) => ({ replica: i + 1, node })));
    const created = wanted.target === 0 ? [{ id, ...NO_SLOTS, initialClusterVersion: 0, ...members }] : [];
    const inputs = this.deps.inputsOf({ ...state, shards: [...state.shards, ...created] });
    return inputs && { ...inputs, copy: { sources: [wanted.source], targets: [id], ...size } };
  }

  askUsage(...[shard, done]: Parameters<CopyMemory['askUsage']>): void {
    const { deps } = this;
    const state = deps.state();
    const plan = openSlotMigration(state);
    const use = deps.useOf(shard);
    if (plan === undefined || use === undefined || deps.inputsOf(state) === null) return done(null);
    // A report from before the plan may be seconds old, and a later one may still include the last slice.
    const formerUses = (this.watch(plan).formerUses ??= new Map([[shard, use]]));
    if (formerUses.get(shard) === use || (use.orphanedBytes ?? 0) > 0) return done(null);
    deps.askUsage(shard, done);
  }

  fits(wanted: Route, ratio: number, mayEvict: boolean): boolean {
    const inputs = this.inputsFor(this.deps.state(), wanted, {
      ratio,
      evictedRatioMax: mayEvict ? Infinity : -HEADROOM_RATIO,
    });
    return inputs !== null && whyCopyDoesNotFit(inputs) === null;
  }

  sourceBytes(): number {
    return this.deps.useOf(openSlotMigration(this.deps.state())?.slotMigration.source ?? 0)?.charge ?? 0;
  }

  whyOutOfMemory(): string | null {
    const inputs = this.inputs();
    if (inputs === null) return null;
    // Once the copy is running, ignore its estimated size (`ratio`). Only data that has actually arrived can cause an
    // abort.
    const ratio = this.watched?.grantedTo === null ? inputs.copy.ratio : 0;
    // Leave out shards that haven't reported, because they would count as full. A new coordinator has few reports at
    // first.
    const shares = inputs.shares.filter(({ group }) => inputs.uses.has(group));
    return whyCopyDoesNotFit({ ...inputs, shares, copy: { ...inputs.copy, ratio } });
  }

  hasRoom(keys: number, bytes: number): boolean {
    const plan = openSlotMigration(this.deps.state());
    if (plan === undefined) return false;
    const watched = this.watch(plan);
    if (watched.grantedTo === null) {
      if (plan.kind === 'place' && plan.slotMigration.isAutomatic === true && bytes < UNGRANTED_BYTES_MAX)
        return true;
      const inputs = this.inputs();
      if (inputs === null || watched.ratio === null || !this.hasFreshReport(plan) || !isCopyGranted(inputs))
        return false;
      watched.grantedTo = inputs.copy.targets;
    }
    // A lower byte count means that the copy has started over.
    if (bytes < watched.sent.bytes) watched.reports.clear();
    watched.sent = { keys, bytes };
    watched.starved = watched.grantedTo.filter((group) => {
      const use = this.deps.useOf(group);
      if (use === undefined) return false;
      const known = watched.reports.get(group);
      const report = known?.use === use ? known : { use, sent: watched.sent };
      watched.reports.set(group, report);
      return bytes > 0 && !hasRoomForCopy(use, keys - report.sent.keys, bytes - report.sent.bytes);
    });
    return watched.starved.length === 0;
  }

  private hasFreshReport(plan: SlotMigrationPlan): boolean {
    const { placements, source } = plan.slotMigration;
    return placements !== null || this.watch(plan).firstUses.has(source);
  }

  private inputs(): CopyInputs | null {
    const reported = this.deps.inputsOf(this.deps.state());
    const inputs = reported && this.withCopy(reported);
    return inputs?.copy ? { ...inputs, copy: inputs.copy } : null;
  }

  private watch({ id, slotMigration: { source, slice, phase } }: SlotMigrationPlan): Watched {
    if (this.watched?.plan !== id || !areSameSlots(this.watched.slice, slice)) {
      const sent = { keys: 0, bytes: 0 };
      this.watched = {
        plan: id,
        slice,
        ratio: null,
        isAsking: false,
        grantedTo: null,
        firstUses: new Map(),
        sent,
        reports: new Map(),
        starved: [],
      };
    }
    const { watched } = this;
    if (watched.ratio !== null || watched.isAsking || phase === 'cleaning') return watched;
    // A slot migration without slots is a placement change, which moves a prefix or database. The amount of data is
    // unknown, so the ratio is 0. A slice with all of the source's slots has the ratio 1.
    if (!hasSlots(slice)) watched.ratio = 0;
    else if (slotCountOf(slice) === slotCountOf(shardWithId(this.deps.state(), source) ?? NO_SLOTS))
      watched.ratio = 1;
    else {
      watched.isAsking = true;
      this.deps.askUsage(source, (usage) => {
        watched.isAsking = false;
        watched.ratio = usage && ratioOf(usage, slice);
      });
    }
    return watched;
  }
}

/** Whether the slot migration needs extra memory, because keys may be in two shards at once. */
export function needsMemory({ slotMigration: { phase } }: SlotMigrationPlan): boolean {
  return phase !== 'waiting' && phase !== 'over';
}

/**
 * The shards that need memory for a placement change. During the copy, these are the shards that receive keys. After
 * the commit or abort, any shard may have orphaned keys (keys that it holds but doesn't own), so all of them count.
 */
function targetsOfPlacement(state: MetaState, { slotMigration }: SlotMigrationPlan): GroupId[] {
  return state.shards
    .filter((shard) => takesPart(slotMigration, shard))
    .filter(
      (shard) =>
        slotMigration.phase === 'cleaning' ||
        !containsKeys(ownershipOf(state, shard), keysAfter(state, slotMigration, shard)),
    )
    .map(({ id }) => id);
}
