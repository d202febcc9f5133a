/** A simulated cluster whose command line keeps backups in memory. A test can break the target, and kill the command at any step. */
import { crc32 } from '../../../src/adapters/hashes.js';
import { MemoryStore } from '../../support/memory-store.js';
import { plainCompressor } from '../world/ports.js';
import { DoctorWorld } from './doctor-world.js';

const KILLED = new Error('the command was killed');

export class BackupWorld extends DoctorWorld {
  constructor(
    shards: number,
    seed: number,
    readonly store = new MemoryStore(),
    options: ConstructorParameters<typeof DoctorWorld>[2] = {},
  ) {
    super(shards, seed, options);
    const adapters = { openStore: () => Promise.resolve(store), crc32, compressor: plainCompressor };
    this.deps = { loadBackupAdapters: () => Promise.resolve(adapters) };
    // The meta group applies its first state.
    this.run(1_000);
  }

  /** The command reaches neither the cluster nor the target after so many steps. False: it ended before. */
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
    // Calls that were sent still arrive.
    this.run(100);
    await new Promise((resolve) => void setImmediate(resolve));
    this.beforeCall = this.store.onStep = () => undefined;
    return isKilled;
  }
}
