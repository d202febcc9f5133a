/**
 * A stage is one check that a command has to pass before it runs. It returns null to let the command go on, and otherwise
 * says why it stops. The runner (command-runner.ts) has the order of the stages, and acts on a stop.
 */
import type { Command, CommandCaller } from '../../../../../shard/kv/index.js';
import type { Arguments } from '../../../../../shard/protocol/index.js';
import type { CommandSpec } from '../../command-context.js';
import { contextErrorOf } from '../../dispatch.js';
import type { WaitReason } from '../command-wait.js';
import type { ConnectionContext } from '../connection-context.js';

/**
 * A command waits and is read again, or gets an error, or has been `handled` by the stage: answered from its stored reply,
 * left for the client to resend, or dropped with its connection.
 */
export type Stop = WaitReason | Rejection | 'handled';

export interface Rejection {
  /**
   * A command is `denied` for its size, permissions or quotas. The client couldn't foresee that, and may have sent
   * commands that depend on it.
   */
  readonly kind: 'invalid' | 'denied';
  readonly text: string;
}

/** The command that is passing the stages. Each connection reuses one of these. */
export class Call implements CommandCaller {
  spec!: CommandSpec;
  /** `spec.command`, or the subcommand given in the arguments. */
  command!: Command;
  /** Whether the command is to be queued for EXEC. */
  isQueued = false;
  /** Whether the command may block, such as BLPOP. It is known after `waitToBlock`. */
  mayBlock = false;
  /** Whether quotas or the audit trail apply to the command. It is known after `chargeQuota`. */
  isChecked = false;

  constructor(readonly context: ConnectionContext) {}

  begin(spec: CommandSpec): this {
    const { args, client } = this.context;
    this.spec = spec;
    this.command = spec.command.resolve(args);
    this.isQueued = client.transaction.isOpen && !spec.node?.runsInTransaction;
    return this;
  }

  // For `validateCommand`.

  get tracksKeys(): boolean {
    return this.context.client.tracking?.options.isBroadcast === false;
  }

  get scriptsEnabled(): boolean {
    return this.context.server.scriptsEnabled();
  }

  get clusterVersion(): number {
    return this.context.server.clusterVersion();
  }

  contextErrorOf(command: Command, args: Arguments): string {
    return contextErrorOf(this.spec, command, args, this.context) ?? '';
  }

  denialOf(command: Command, args: Arguments): string {
    return this.context.login.denialOf(command, args) ?? '';
  }
}
