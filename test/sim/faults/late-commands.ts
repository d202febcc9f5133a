/**
 * Simulates late or duplicate slot migration commands, which must have no effect. The network can delay a deposed
 * coordinator's commands indefinitely, but rarely does so at the critical moment, so this module submits them directly
 * to the leaders.
 */
import {
  ByteReader,
  equalBytes,
  META_GROUP,
  type GroupId,
  type Prng,
} from '../../../src/foundation/base/index.js';
import type { Host } from '../../../src/replication/host/index.js';
import { Op } from '../../../src/shard/protocol/index.js';
import { encodeSlotMigrationStep, openSlotMigration } from '../../../src/cluster/meta/index.js';
import { WORLD } from '../world/loop.js';
import type { FaultWorld } from './fault-world.js';

const OPS: readonly unknown[] = [Op.setOwnership, Op.seal, Op.receive];
/** Commands kept per shard. */
const KEPT = 6;
/** The chance that a new command or step is followed by late commands. */
const CHANCE = 0.2;
const IGNORE = { onResult: () => undefined, onRejected: () => undefined };

export class LateCommands {
  private readonly applied = new Map<GroupId, Uint8Array[]>();

  constructor(
    private readonly world: FaultWorld,
    private readonly prng: Prng,
  ) {
    world.checkers.onEntry = (group, data) => this.onEntry(group, data);
  }

  /** Sometimes tries to commit the open slot migration in an earlier epoch. */
  onStep(): void {
    const { state } = this.world.checkers.truth;
    const plan = state === null ? undefined : openSlotMigration(state);
    if (plan?.slotMigration.phase !== 'copying' || !this.prng.chance(CHANCE)) return;
    const slotMigration = { ...plan.slotMigration, epoch: plan.slotMigration.epoch - 1 };
    submitTo(this.world, META_GROUP, encodeSlotMigrationStep({ ...plan, slotMigration }, 'commit'));
  }

  private onEntry(group: GroupId, data: Uint8Array): void {
    if (group === META_GROUP) return;
    const { prng } = this;
    for (const command of commandsOf(data)) {
      if (!OPS.includes(command[0])) continue;
      const known = this.applied.get(group) ?? [];
      if (known.some((each) => equalBytes(each, command))) continue;
      const recent = [...known, Uint8Array.from(command)].slice(-KEPT);
      this.applied.set(group, recent);
      if (!prng.chance(CHANCE)) continue;
      // Submit the oldest command last, so that a newer command can't undo any harm that it does.
      for (const late of recent.toReversed())
        this.world.loop.schedule(WORLD, 0, () => submitTo(this.world, group, late));
    }
  }
}

/** Returns the commands in a shard's log entry. */
export function commandsOf(data: Uint8Array): Uint8Array[] {
  if (data.length === 0) return [];
  const entry = new ByteReader(data);
  // The entry's version and time.
  entry.skip(9);
  return Array.from({ length: entry.u32() }, () => entry.view(entry.u32()));
}

/** Submits a command directly to the group's leader, and ignores its result. */
export function submitTo(
  { cluster, loop }: Pick<FaultWorld, 'cluster' | 'loop'>,
  group: GroupId,
  command: Uint8Array,
): void {
  for (const { life } of cluster.leaders(group)) {
    if (life === null) continue;
    const { clusterNode } = life.node as unknown as { readonly clusterNode: { readonly host: Host } };
    loop.schedule(life.owner, 0, () =>
      clusterNode.host.replica(group)?.submitWrite(command, 0, command.length, IGNORE, 0),
    );
  }
}
