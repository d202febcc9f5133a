/**
 * Proposes that cold items which are in use come back into memory (docs/decisions/0059-cold-tier.md). Reads don't wait for that.
 * It proposes at most one command in a tick, so that a load of reads costs the log little.
 */
import { ByteWriter } from '../../base/index.js';
import { encodePromote } from '../../kv/index.js';
import type { CommandSink } from '../command-sink.js';
import type { ReplicaContext } from '../replica-context.js';

/** A command that is lost needn't be repeated: its keys are wanted again when they are used again. */
const NO_ANSWER: CommandSink = { onResult: () => undefined, onRefused: () => undefined };

export class Promoter {
  private mayPropose = true;

  constructor(
    private readonly replica: ReplicaContext,
    private readonly submit: (command: ByteWriter, sink: CommandSink) => void,
  ) {}

  tick(): void {
    this.mayPropose = true;
  }

  poll(): void {
    const tier = this.replica.machine.memory?.coldTier ?? null;
    if (tier === null || !tier.hasWanted || !this.mayPropose || !this.replica.serves) return;
    this.mayPropose = false;
    const command = new ByteWriter(256);
    encodePromote(command, tier.takeWanted());
    this.submit(command, NO_ANSWER);
  }
}
