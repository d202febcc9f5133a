/** A simulated cluster whose command line keeps backups in memory. A test can break the target, and kill the command at any step. */
import { crc32 } from '../../../src/adapters/disk/crc32.js';
import type { RanCommand } from '../../support/clients/command-line.js';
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

  /** Types `quorate WORDS`, for the nodes that are up. */
  quorate(words: string): Promise<RanCommand> {
    const up = this.cluster.machines.filter(({ life }) => life !== null).map(({ settings }) => settings.grpc);
    return this.type(`quorate ${words} --endpoint ${up.join(',')}`);
  }

  /** The JSON of a command that has to succeed. */
  async json<T = Record<string, unknown>>(words: string): Promise<T> {
    const { code, out, err } = await this.quorate(`${words} --json`);
    if (code !== 0) throw new Error(`${words} ended with ${code}: ${out}${err}`);
    return JSON.parse(out) as T;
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

  /** Writes the keys PREFIX0, PREFIX1 and so on, and returns their names. */
  fill(prefix: string, count: number, valueBytes = 10): string[] {
    const keys = Array.from({ length: count }, (_, i) => `${prefix}${i}`);
    const [answer = ''] = this.ask(['MSET', ...keys.flatMap((key) => [key, key.padEnd(valueBytes, '.')])]);
    if (!answer.includes('OK')) throw new Error(answer);
    return keys;
  }

  /** The values of these keys and the number of all, as text. */
  contents(keys: readonly string[]): string {
    return this.ask(['DBSIZE'], ['MGET', ...keys]).join('\n');
  }

  /** The answer to a command that has a number for an answer. */
  number(...command: string[]): number {
    return (JSON.parse(this.ask(command)[0] ?? '') as { value: number }).value;
  }
}
