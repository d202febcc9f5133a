/**
 * Late commands are the commands of a transaction that need no shard, such as PUBLISH and CONFIG. They run in order
 * after the shards have run the other commands. A late command's reply can be delayed, for example if the command waits
 * for other nodes.
 *
 * The reply to EXEC is encoded afterward. Running the commands and encoding the reply may each take several event loop
 * turns.
 */
import { ByteWriter, encodeUtf8, type Slot } from '../../../../foundation/base/index.js';
import type { CommandSpec } from '../command-context.js';
import { type CommandContext } from '../command-context.js';
import { dispatch } from '../dispatch.js';
import { SINGLE_REPLY_SHARE } from '../limits.js';
import { Verdict, type Command } from '../../../../shard/kv/index.js';
import { Outcome, writeInt, type RespVersion } from '../../../../shard/protocol/index.js';
import { QueuedContext, type TransactionCaller, type TransactionServer } from './queued-context.js';
import { FinishedReply, type TransactionReply } from './transaction-reply.js';

const NO_LONGER_ALLOWED =
  "NOPERM the user's permissions changed during EXEC, and no longer allow this command";

const TOO_LARGE = encodeUtf8(
  "-ERR this command's reply doesn't fit in the reply to EXEC (limits.outputBytesMax); run it outside of MULTI\r\n",
);

export interface LateCommand {
  readonly spec: CommandSpec;
  /** The command's index in the transaction, and its byte offset in the buffer of queued commands. */
  readonly index: number;
  readonly position: number;
}

export class LateCommands extends QueuedContext implements CommandContext {
  readonly commands: LateCommand[] = [];
  /** Set if the commands are PUBLISH commands whose messages the shard has published (ordered-messages.ts). A resent transaction has no receipts. */
  published: { readonly slot: Slot; readonly receipts: readonly number[] } | null = null;
  private running!: LateCommand;
  private startedCount = 0;
  /** The number of commands without a reply. */
  private openCount = 0;
  /**
   * True while a command that called `replyOnceDone`, such as CONFIG SET, has no reply yet. The commands after it wait
   * for that reply, as they do outside a transaction.
   */
  private awaitsNode = false;
  /** True if nothing more can be done until a command gets its reply. */
  private isWaiting = false;
  private replyBytes = 0;
  /** Releases the reply to EXEC. Null unless that reply had to be held back. */
  private release: (() => void) | null = null;
  /** The protocol version before EXEC, which a queued HELLO may change. */
  private readonly version: RespVersion;
  private readonly resume = (): void => this.run();

  constructor(
    server: TransactionServer,
    caller: TransactionCaller,
    private readonly reply: TransactionReply,
  ) {
    super(server);
    this.caller = caller;
    this.args = caller.client.transaction.commands;
    this.version = caller.client.version;
  }

  add(command: LateCommand): void {
    this.commands.push(command);
  }

  /**
   * Runs the commands, encodes the reply and ends the client's transaction. The reply to EXEC waits for all of this.
   */
  run(): void {
    const { reply, caller, commands } = this;
    const { turns, encoder } = this.server;
    turns.startTiming();
    while (this.startedCount < commands.length && !this.awaitsNode && !turns.isWorkDone) {
      this.runCommand(commands[this.startedCount++] as LateCommand);
      // A message that the client published to itself may have exceeded its output limit. The connection is then
      // closed, and its queued commands are gone.
      if (this.client.isClosed) return;
    }
    const areStarted = this.startedCount === commands.length;
    this.isWaiting = this.awaitsNode || (areStarted && this.openCount > 0);
    if (areStarted && !this.isWaiting && reply.encodeAhead(this.version, encoder, turns)) {
      this.client.transaction.end();
      return this.release?.();
    }
    if (this.release === null) {
      reply.expectMore();
      this.release = caller.holdReply();
    }
    if (!this.isWaiting) caller.continueNextTurn(this.resume);
  }

  private runCommand(command: LateCommand): void {
    const { args, server } = this;
    this.running = command;
    args.moveTo(command.position);
    const bytes = args.end(args.count - 1) - command.position;
    const resolved = command.spec.command.resolve(args);
    if (this.published !== null)
      this.countReceivers(this.published.slot, this.published.receipts[this.startedCount - 1] ?? 0);
    else if (this.isStillAllowed(resolved)) dispatch(this, command.spec, resolved);
    else this.replyError(NO_LONGER_ALLOWED);
    if (this.finished !== null) this.keep(command.index, this.finished);
    this.finished = null;
    server.turns.addStep(bytes);
  }

  private countReceivers(slot: Slot, receipt: number): void {
    const { directory, shardMessages } = this.server;
    const write = this.openReply(false);
    shardMessages.sync(directory.leaderOf(directory.map().shardIdOfSlot(slot)), receipt, (count) =>
      write((w) => {
        writeInt(w, count);
        return Outcome.ok;
      }),
    );
  }

  /**
   * Whether the user may still run the command. The user may have been changed or disabled since EXEC began. A change
   * to the user's rules marks the transaction as failed, so only then is the command checked again.
   */
  private isStillAllowed(command: Command): boolean {
    const { args } = this;
    const { user, transaction } = this.client;
    if (user === null) return false;
    if (!transaction.isFailed) return true;
    return command.check(user.permissions, args) === Verdict.allowed;
  }

  private keep(index: number, step: FinishedReply): void {
    this.replyBytes += step.bytes.length;
    // The shards have already applied the transaction, so only this command fails. Its reply contains no stored data.
    const isTooLarge =
      this.replyBytes > this.server.limits.outputBytesMax * SINGLE_REPLY_SHARE &&
      step.bytes.length > TOO_LARGE.length;
    this.reply.setStep(index, isTooLarge ? new FinishedReply(TOO_LARGE, step.versionAfter) : step);
  }

  replyLater(start: (reply: (result: Uint8Array) => void) => void): void {
    const { spec } = this.running;
    const { version } = this.client;
    const write = this.openReply(false);
    start((result) =>
      write((w) =>
        result.length === 0
          ? Outcome.ok
          : this.server.encoder.encode(w, result, 0, result.length, version, spec.name),
      ),
    );
  }

  replyOnceDone(): (write: (w: ByteWriter) => Outcome) => void {
    this.awaitsNode = true;
    return this.openReply(true);
  }

  private openReply(isAwaited: boolean): (write: (w: ByteWriter) => Outcome) => void {
    const { index } = this.running;
    const { version } = this.client;
    this.openCount++;
    return (write) => {
      const w = new ByteWriter(32);
      write(w);
      if (w.length > 0) this.keep(index, new FinishedReply(w.view(), version));
      this.openCount--;
      if (isAwaited) this.awaitsNode = false;
      if (!this.isWaiting || (!isAwaited && this.openCount > 0)) return;
      this.isWaiting = false;
      this.caller.continueNextTurn(this.resume);
    };
  }

  submit(): void {
    this.reject();
  }

  startScan(): void {
    this.reject();
  }

  /**
   * Rejects a late command that turns out to need shards. CLUSTER subcommands may query shards even though they have no
   * keys.
   */
  private reject(): void {
    this.replyError('ERR this command cannot be used in a transaction; run it outside of MULTI');
  }
}
