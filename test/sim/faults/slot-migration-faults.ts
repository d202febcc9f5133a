/**
 * Starts random slot migrations and injects faults at specific steps. Most steps last a few milliseconds, so a fault at
 * a random time would hardly ever hit one.
 */
import { hasSlots, slotCountOf, type Prng } from '../../../src/foundation/base/index.js';
import { openSlotMigration, placementsOf, type MetaState } from '../../../src/cluster/meta/index.js';
import type { AdminRequest, PlaceRequest } from '../../../src/foundation/ports/index.js';
import { merging, movingSlots, splitting } from '../slot-migrations/requests.js';
import { currentStep, machinesOf, PARTICIPANTS, STEPS, type Step } from '../slot-migrations/steps.js';
import type { Machine } from '../world/cluster.js';
import type { Administrators } from './administrators.js';
import type { FaultWorld } from './fault-world.js';
import { LateCommands } from './late-commands.js';

const SHARDS_MAX = 6;
/** Prefixes of the clients' keys. */
const PLACED = [
  ...['r', 'r0', 'n', 'x', 'k', 'f'].map((prefix) => ({ prefix })),
  ...[1, 6, 8, 15].map((database) => ({ database, prefix: '' })),
];
const STRIKE_KINDS = ['crash', 'crash', 'crash', 'isolate', 'isolate', 'freeze', 'pause', 'abort'] as const;
/** Only a merge that finishes retires a shard, so that step is chosen more often. */
const STRIKE_STEPS: readonly Step[] = [...STEPS, 'retiring', 'retiring'];
/** The maximum number of strikes that can wait for their steps at the same time. */
const ARMED_MAX = 3;

/** The faults that `Faults` can inject into machines. Each ends on its own. */
export interface MachineFaults {
  crash(machines: readonly Machine[], prng: Prng, downMs: number): void;
  isolate(machines: readonly Machine[], durationMs: number): void;
  freeze(machine: Machine, durationMs: number): void;
  later(delayMs: number, run: () => void): void;
}

/** Picks a random split, merge or boundary move that is valid for the current map. */
export function drawSlotMigration(state: MetaState, prng: Prng, prefersMerge = false): AdminRequest {
  const shards = state.shards.filter(hasSlots).sort((a, b) => a.firstSlot - b.firstSlot);
  const shard = prng.pick(shards);
  const neighbors = shards.filter((_, i) => Math.abs(i - shards.indexOf(shard)) === 1);
  const { id, firstSlot, lastSlot } = shard;
  if (prefersMerge && neighbors.length > 0) return merging(prng.pick(neighbors).id, id);
  const at = slotCountOf(shard) > 1 ? prng.between(firstSlot + 1, lastSlot) : null;
  const maySplit = at !== null && shards.length < SHARDS_MAX;
  if (maySplit && (neighbors.length === 0 || prng.chance(0.35)))
    return splitting(id, prng.chance(0.3) ? 0 : at);
  const to = prng.pick(neighbors);
  if (at === null || prng.chance(0.5)) return merging(to.id, id);
  return to.firstSlot < firstSlot ? movingSlots(firstSlot, at - 1, to.id) : movingSlots(at, lastSlot, to.id);
}

export class SlotMigrationFaults {
  private appliesSeen = 0;
  private step: Step | null = null;
  private armed: { readonly step: Step; readonly prng: Prng }[] = [];
  /** Null until the first slot migration, so that runs without slot migrations have no overhead. */
  private late: LateCommands | null = null;

  constructor(
    private readonly world: FaultWorld,
    private readonly administrators: Administrators,
    private readonly machineFaults: MachineFaults,
  ) {}

  /**
   * Requests a slot migration through a random node. The request is rejected if another slot migration is in progress.
   */
  begin(prng: Prng, prefersMerge = false): void {
    const { cluster, checkers } = this.world;
    const { state } = checkers.truth;
    const up = cluster.machines.filter(({ life }) => life !== null);
    if (state === null || up.length === 0) return;
    this.late ??= new LateCommands(this.world, prng.stream('late'));
    if (prefersMerge || prng.chance(0.75))
      return this.administrators.request(prng, drawSlotMigration(state, prng, prefersMerge));
    const placed = placementsOf(state).list.map(({ database, prefix }) => ({ database, prefix }));
    const request: PlaceRequest =
      placed.length > 0 && prng.chance(0.4)
        ? { action: 'remove', ...prng.pick(placed) }
        : { action: 'add', ...prng.pick(PLACED), shard: prng.pick(state.shards.filter(hasSlots)).id };
    cluster.call(prng.pick(up), 'place', request, () => undefined);
  }

  /**
   * Requests a slot migration, and injects a fault the next time that a slot migration reaches each of two randomly
   * chosen steps.
   */
  strike(prng: Prng): void {
    const steps = [prng.pick(STRIKE_STEPS), prng.pick(STRIKE_STEPS)];
    this.armed = [...this.armed, ...steps.map((step) => ({ step, prng }))].slice(-ARMED_MAX);
    this.begin(prng, steps.includes('retiring'));
  }

  stop(): void {
    this.armed = [];
  }

  afterEvent(): void {
    const { late } = this;
    const { applies } = this.world.checkers;
    if (late === null || applies === this.appliesSeen) return;
    this.appliesSeen = applies;
    const step = currentStep(this.world.checkers);
    if (step === this.step) return;
    this.step = step;
    if (step === null) return;
    this.world.marks.hit(`slot_migration_${step}`);
    late.onStep();
    this.abortForStrike(step);
    const strike = this.armed.find((each) => each.step === step);
    if (strike === undefined) return;
    this.armed = this.armed.filter((each) => each !== strike);
    this.world.marks.hit(`struck_${step}`);
    const { prng } = strike;
    // Strike either now or slightly later, when the step's messages are in flight.
    if (prng.chance(0.5)) this.hit(prng);
    else this.machineFaults.later(prng.unit() * 5, () => this.hit(prng));
  }

  /** A slot migration is rarely aborted by chance, so a strike that waits for an abort requests one. */
  private abortForStrike(step: Step): void {
    const strike = this.armed.find((each) => each.step === 'aborting');
    const { state } = this.world.checkers.truth;
    if (strike === undefined || state === null || step !== 'beginning') return;
    this.administrators.request(strike.prng, { action: 'abort', plan: openSlotMigration(state)?.id ?? 0 });
  }

  private hit(prng: Prng): void {
    const { machineFaults, administrators } = this;
    const { cluster, checkers } = this.world;
    const { state } = checkers.truth;
    if (state === null) return;
    const machines = machinesOf(prng.pick(PARTICIPANTS), cluster, state);
    const plan = openSlotMigration(state)?.id ?? 0;
    // The longer faults outlast both an election and the time limit for a sealed shard.
    const durationMs = prng.between(20, prng.chance(0.2) ? 3_000 : 900);
    switch (prng.pick(STRIKE_KINDS)) {
      case 'crash':
        return machineFaults.crash(machines, prng, durationMs);
      case 'isolate':
        return machineFaults.isolate(machines.slice(0, 2), durationMs);
      case 'freeze':
        return machines.forEach((machine) => machineFaults.freeze(machine, durationMs));
      case 'pause':
        administrators.request(prng, { action: 'pause', plan });
        return machineFaults.later(durationMs, () =>
          administrators.request(prng, { action: 'resume', plan }),
        );
      case 'abort':
        return administrators.request(prng, { action: 'abort', plan });
    }
  }
}
