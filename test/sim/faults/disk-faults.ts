/**
 * Disk faults. Any machine's disk can be slow, failing or full at any time. Synced data is corrupted only on the run's
 * one weak machine, because a majority of each group must lose nothing.
 *
 * A failed write or fsync must stop the node without acknowledging the write, and the node then restarts. Corruption
 * must be detected: a replica that may have lost acknowledged entries stops participating permanently, or its node
 * exits.
 */
import { assert, type Prng } from '../../../src/foundation/base/index.js';
import type { FaultKind } from './fault-plan.js';
import type { FaultWorld } from './fault-world.js';
import { LogDamage } from './log-damage.js';
import type { Machine } from '../world/cluster.js';

const DATA = '/data';
/** A node's own records can't be rebuilt from peers, so most flips target a group's records. */
const NODE_RECORD_CHANCE = 0.05;

export class DiskFaults {
  constructor(
    private readonly world: FaultWorld,
    private readonly later: (delayMs: number, run: () => void) => void,
  ) {}

  act(kind: FaultKind, prng: Prng, crash: (machine: Machine, downMs: number) => void): void {
    const { cluster } = this.world;
    const machine = prng.pick(cluster.machines);
    switch (kind) {
      case 'slow_disk':
        machine.disk.slowFactor = prng.between(5, 200);
        return this.later(prng.between(300, 2_500), () => {
          machine.disk.slowFactor = 1;
        });
      case 'slow_fsync':
        machine.disk.slowSyncFactor = prng.between(20, 3_000);
        return this.later(prng.between(300, 4_000), () => {
          machine.disk.slowSyncFactor = 1;
        });
      case 'disk_error':
        machine.faultsDue++;
        return machine.disk.failNext('store', prng.pick(['EIO', 'ENOSPC'] as const));
      case 'fsync_error':
        machine.faultsDue++;
        return machine.disk.failNext(prng.pick(['sync', 'file'] as const), 'EIO');
      case 'disk_full':
        return this.fill(machine, prng);
      default: {
        const weak = this.world.swarm.weakMachine;
        if (weak !== null) this.damage(kind, cluster.machines[weak] as Machine, prng, crash);
      }
    }
  }

  repair(): void {
    for (const machine of this.world.cluster.machines) {
      machine.disk.slowFactor = 1;
      machine.disk.slowSyncFactor = 1;
      machine.disk.roomBytes = null;
    }
  }

  /** The disk is nearly full, then full, and later has free space again. */
  private fill(machine: Machine, prng: Prng): void {
    machine.disk.roomBytes = prng.between(0, 60_000);
    machine.fullCount++;
    this.later(prng.between(300, 4_000), () => {
      machine.disk.roomBytes = null;
    });
  }

  private damage(
    kind: FaultKind,
    machine: Machine,
    prng: Prng,
    crash: (machine: Machine, downMs: number) => void,
  ): void {
    const { disk } = machine;
    const log = new LogDamage(disk, machine.masterKeys);
    machine.isDamaged = true;
    const restart = (): void => crash(machine, prng.between(50, 500));
    switch (kind) {
      case 'flip_record':
        // Detected when the log is next opened, or when a running node reads the entry for a follower.
        flipRecord(log, prng);
        if (prng.chance(0.6)) restart();
        return;
      case 'flip_checkpoint': {
        const files = disk.filesBelow(`${DATA}/checkpoints`);
        if (files.length > 0) disk.corruptFile(prng.pick(files));
        if (prng.chance(0.6)) restart();
        return;
      }
      case 'flip_log':
        restart();
        flipLog(log, prng);
        return;
      case 'lose_log':
        // Loses some or all batches, starting with an early batch. In a node's first run, the early batches hold its
        // identity.
        restart();
        return log.loseBatches(prng.between(1, 6), prng.chance(0.5) ? Infinity : prng.between(1, 20));
      case 'lose_folder':
        // The directory is lost either while the node is running or while it is down.
        if (prng.chance(0.5)) restart();
        disk.removeAll();
        return;
      case 'lost_write':
      case 'misdirected_write': {
        const target = prng.pick(['journal', 'store', 'file'] as const);
        disk.falsifyNext(target, kind === 'lost_write' ? 'lost' : 'misdirected');
        // A lost journal write matters only until the next drain.
        return this.later(target === 'journal' ? prng.between(20, 200) : prng.between(50, 1_500), restart);
      }
      default:
        assert(false, `${kind} is no damage to a disk`);
    }
  }
}

/** Flips a bit in a log entry or a state record. Before the first drain, both are in the journal. */
function flipRecord(log: LogDamage, prng: Prng): boolean {
  const isFlipped = prng.chance(0.5)
    ? log.flipEntry(prng)
    : log.flipStateRecord(prng, prng.chance(NODE_RECORD_CHANCE) ? 'node' : 'group');
  return isFlipped || log.flipJournalBatch(prng);
}

/**
 * Flips a bit so that whole batches are lost, either from the journal or from the LevelDB log file of the state or a
 * generation.
 */
function flipLog(log: LogDamage, prng: Prng): boolean {
  if (prng.chance(0.5) && log.flipJournalBatch(prng)) return true;
  return (prng.chance(0.5) && log.flipGenerationLog(prng)) || log.flipStateLog(prng);
}
