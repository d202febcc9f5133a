/**
 * A simulated cluster whose CLI stores backups in memory. A test can make the backup target fail, or kill the command
 * at any step.
 */
import { createSha1, crc32, openColdStore } from '../../../src/adapters/disk/backup/index.js';
import { Prng } from '../../../src/foundation/base/index.js';
import type { ArchivedCutSummary } from '../../../src/operations/backup.js';
import { MemoryStore } from '../../support/memory-store.js';
import { plainCompressor, SeededEntropy } from '../world/ports.js';
import { DoctorWorld } from './doctor-world.js';

const KILLED = new Error('the command was killed');

/** What a `Target` needs to read the checkpoints of simulated nodes. */
export const BACKUP_ADAPTERS = { crc32, compressor: plainCompressor, createSha1, openColdStore };

export class BackupWorld extends DoctorWorld {
  constructor(
    shards: number,
    seed: number,
    readonly store = new MemoryStore(),
    options: ConstructorParameters<typeof DoctorWorld>[2] = {},
  ) {
    super(shards, seed, options);
    const adapters = { openStore: () => Promise.resolve(store), ...BACKUP_ADAPTERS };
    this.deps = {
      loadBackupAdapters: () => Promise.resolve(adapters),
      entropy: new SeededEntropy(new Prng(seed).stream('commands')),
    };
    // Give the meta group time to apply its initial state.
    this.run(1_000);
  }

  /**
   * Runs `backup archive` with one cut per second. The next step runs after each cut, and the command is stopped after
   * the last step.
   */
  async archive(
    flags: string,
    steps: readonly (() => unknown)[],
  ): Promise<{ cuts: ArchivedCutSummary[]; err: string }> {
    const cuts: ArchivedCutSummary[] = [];
    const { deps, tty } = this;
    let interrupt = (): void => undefined;
    this.tty = { ...tty, onInterrupt: (listener) => ((interrupt = listener), () => undefined) };
    const print = (line: string): void => {
      cuts.push(JSON.parse(line) as ArchivedCutSummary);
      (steps[cuts.length - 1] ?? interrupt)();
    };
    this.deps = { ...deps, print };
    const { code, err } = await this.quorate(`backup archive backups --json --interval 1s${flags}`);
    if (code !== 0) throw new Error(`the archive ended with ${code}: ${err}`);
    Object.assign(this, { deps, tty });
    return { cuts, err };
  }

  /** Cuts the command off from the cluster and the target after `steps` steps. Returns false if it finished first. */
  async kill(words: string, steps: number): Promise<boolean> {
    let left = steps;
    const step = (): void => {
      if (--left < 0) throw KILLED;
    };
    this.beforeCall = this.store.onStep = step;
    await this.quorate(words).catch((error: unknown) => {
      if (error !== KILLED) throw error;
    });
    const isKilled = left < 0;
    // Calls that are already in flight still arrive.
    this.run(100);
    await new Promise((resolve) => void setImmediate(resolve));
    this.beforeCall = this.store.onStep = () => undefined;
    return isKilled;
  }
}
