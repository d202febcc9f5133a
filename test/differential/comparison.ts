/** Sends a stream of commands to Redis and to Quorate, and returns the first reply that differs. */
import { Verdict, type AllowedDifferences } from './allowed-differences.js';
import type { Command } from './raw-client.js';
import { RawClient } from './raw-client.js';
import type { Stream } from './streams.js';

export interface Difference {
  readonly command: Command;
  readonly redis: string;
  readonly quorate: string;
}

/** Keys get this long to live, and the servers this long until the next batch. */
const ENDS_MS = 5;
const ENDED_MS = 25;

export class Comparison {
  /** The commands since MULTI; null outside a transaction. */
  private queued: Command[] | null = null;

  /** The ports of the two servers, which have no other clients. */
  constructor(
    private readonly redis: number,
    private readonly quorate: number,
    private readonly allowed: AllowedDifferences,
  ) {}

  /** Null when all replies are the same. */
  async play(stream: Stream): Promise<Difference | null> {
    this.queued = null;
    const startMs = performance.now();
    const clients = await Promise.all([this.redis, this.quorate].map((port) => RawClient.connect(port)));
    try {
      const ask = async (commands: readonly Command[]): Promise<string[][]> =>
        Promise.all(clients.map((client) => client.ask(commands)));
      let first: readonly Command[] = [['FLUSHALL'], ['SCRIPT', 'FLUSH'], ['HELLO', String(stream.version)]];
      for (const { commands, ending } of stream.batches) {
        const [redis = [], quorate = []] = (await ask([...first, ...commands])).map((replies) =>
          replies.slice(first.length),
        );
        first = [];
        const difference = this.firstDifference(commands, redis, quorate, performance.now() - startMs);
        if (difference !== null) return difference === Verdict.ends ? null : difference;
        // In a transaction PEXPIRE would be queued, and the keys would end in the middle of the next batch.
        if (ending.length === 0 || this.queued !== null) continue;
        await ask(ending.map((key) => ['PEXPIRE', key, String(ENDS_MS)]));
        await new Promise((resolve) => setTimeout(resolve, ENDED_MS));
      }
      return null;
    } finally {
      for (const client of clients) client.close();
    }
  }

  /** `ends`: the replies behind the first difference say nothing. */
  private firstDifference(
    commands: readonly Command[],
    redis: readonly string[],
    quorate: readonly string[],
    elapsedMs: number,
  ): Difference | typeof Verdict.ends | null {
    for (const [i, command] of commands.entries()) {
      const [theirs = 'closed', ours = 'closed'] = [redis[i], quorate[i]];
      const verdict = this.allowed.compare(
        { command, redis: theirs, quorate: ours, elapsedMs },
        this.queued ?? [],
      );
      if (verdict === Verdict.ends) return verdict;
      if (verdict === Verdict.different) return { command, redis: theirs, quorate: ours };
      this.followTransaction(command, theirs);
    }
    return null;
  }

  /** Every EXEC ends a transaction, also one with wrong arguments. */
  private followTransaction(command: Command, reply: string): void {
    const name = command[0]?.toLowerCase();
    if (reply === '+QUEUED\r\n') this.queued?.push(command);
    else if (name === 'multi' && reply === '+OK\r\n') this.queued = [];
    else if (name === 'exec' || (name === 'discard' && reply === '+OK\r\n')) this.queued = null;
  }
}
