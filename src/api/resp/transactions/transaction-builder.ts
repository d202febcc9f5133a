/**
 * Encodes a client's queued commands as one transaction, and creates the reply that waits for the results. A listener
 * in `fast` mode gives up atomicity across shards, so there the builder encodes one transaction per shard. Each encoded
 * transaction is called a part. All connections share one builder, which holds the most recently built transaction. If
 * building takes more than one event loop turn, the connection takes the builder for itself, and the server creates a
 * new one for the other connections.
 *
 * Data commands are encoded just as they are outside a transaction, and are added to a part. Commands that need no
 * shard run after the shards have responded (late-commands.ts), so a message is published only once the transaction has
 * taken effect. SELECT and SCRIPT run immediately, because they determine what later commands mean.
 */
import { appendCommand, ByteWriter, PlacementHint, type Slot } from '../../../base/index.js';
import { SCRATCH_BYTES_KEPT_MAX } from '../../../gateway/index.js';
import {
  beginNestedCommands,
  beginTransaction,
  DATABASE_COUNT,
  failureText,
  finishTransaction,
  isWriteOp,
  parseInteger,
  putDatabase,
  type Join,
  type Script,
} from '../../../kv/index.js';
import { ACROSS_SHARDS, addKeys, SEVERAL_SLOTS } from '../../command-checks.js';
import type { CommandSpec } from '../command-context.js';
import { ShardAccess, type CommandContext } from '../command-context.js';
import { dispatch, scriptRejectionOf } from '../dispatch.js';
import type { QueryingCommand } from '../multi-shard/multi-shard-command.js';
import { ScatterGather } from '../multi-shard/scatter-gather.js';
import type { WatchedKeys } from './client-transaction.js';
import { LateCommands } from './late-commands.js';
import { QueuedContext, type TransactionCaller } from './queued-context.js';
import { JoinedReply, TransactionReply } from './transaction-reply.js';

const SEVERAL_SHARDS =
  'CROSSSLOT the keys of this transaction are in several shards, and nothing was applied';
const TOO_LARGE = failureText('TOO_LARGE', 'when encoded, the transaction exceeds limits.commandBytesMax');
const PERMISSIONS_CHANGED = "EXECABORT Transaction discarded because the user's permissions changed";
/** If a transaction has more than about this many results and keys, its reply is encoded over several turns. */
const SMALL_REPLY_ELEMENTS_MAX = 1024;
const HINT_ARGUMENTS_MAX = 4096;
const NO_SLOT = -1;
/** The shard ID used when a command's slot is the marker `ACROSS_SHARDS`. No real shard has this ID. */
const SEVERAL = 0;
/** The sequence number (position in the reply queue) used for a command that has no reply of its own there. */
const NO_SEQUENCE = -1;
/** How many parts, along with their buffers, are kept for the next transaction. */
const PARTS_KEPT_MAX = 16;

export class TransactionBuilder extends QueuedContext implements CommandContext {
  /** The transaction's parts are the first `partCount` entries. The rest are kept for reuse. */
  readonly parts: TransactionPart[] = [];
  partCount = 0;
  reply!: TransactionReply;
  /** Whether the connection's next commands have to wait for the reply. */
  isBlocking = false;
  /** Whether the transaction must go through the log, even if it only reads. */
  needsLog = false;
  /** Whether EXEC must reply as if a watched key had changed. There are no parts then. */
  isAborted = false;
  /** Why the transaction can't run, or '' if it can. */
  rejection = '';

  /** The index in `server.commands` of the command that is being added. */
  private commandIndex = 0;
  private watched: WatchedKeys | null = null;
  /**
   * The first key's slot. On a listener for Redis Cluster clients (`moved` mode), all other keys must have the same
   * slot.
   */
  private slot = NO_SLOT;
  /** The client's database before EXEC. */
  private database = 0;
  /**
   * The total size of all parts. A command may grow when it is encoded, such as an EVALSHA that needs its script's
   * text.
   */
  private encodedBytes = 0;
  private replyElements = 0;
  private commandsLeft = 0;
  /** The routing version of the map that the parts are based on. */
  private routingVersion = 0;
  private late: LateCommands | null = null;
  /** For each script, the shards that get its text. */
  private readonly scripts = new Map<Script, Set<number>>();
  /** The reply of the multi-shard command that is being added, one shard at a time (`submitPart`). */
  private joined: JoinedReply | null = null;

  /** Starts building the connection's queued transaction. `build` does the work. */
  begin(caller: TransactionCaller): void {
    const { commands, watched } = caller.client.transaction;
    this.caller = caller;
    this.args = commands;
    this.watched = watched;
    this.database = caller.client.database;
    this.reply = new TransactionReply(this.server.commands);
    this.rejection = '';
    this.needsLog = this.isAborted = false;
    this.slot = NO_SLOT;
    this.partCount = this.encodedBytes = this.replyElements = 0;
    this.commandsLeft = commands.length;
    this.late = null;
    if (this.scripts.size > 0) this.scripts.clear();
    this.routingVersion = this.server.directory.map().routingVersion;
    watched?.forEach((database, key) => this.partAt(this.server.gateway.placements.slotOf(database, key)));
    commands.rewind();
  }

  /**
   * Builds as much as the turn allows, and returns whether it has finished. If so, either `rejection` is set, or the
   * parts are ready to send and `reply` is waiting for their results. There are no parts if no command needs a shard.
   */
  build(): boolean {
    const { args } = this;
    const { turns, directory } = this.server;
    // Restart if keys have moved since the last turn. Parts from two maps could run one key's commands in the wrong
    // order.
    if (directory.map().routingVersion !== this.routingVersion) {
      this.client.database = this.database;
      this.begin(this.caller);
    }
    if (this.client.user === null || this.client.transaction.isFailed) this.rejection = PERMISSIONS_CHANGED;
    for (; this.commandsLeft > 0 && this.rejection === ''; this.commandsLeft--) {
      if (turns.isWorkDone) return false;
      const bytesBefore = this.encodedBytes;
      this.addCommand(args.moveToNext());
      turns.addStep(this.encodedBytes - bytesBefore);
      // With CLIENT TRACKING, adding a command can send invalidation messages, which may exceed the client's output
      // limit. The connection is then closed, and its queued commands are gone.
      if (this.client.isClosed) return false;
    }
    if (this.rejection === SEVERAL_SHARDS || this.rejection === SEVERAL_SLOTS) this.rejectSeparateKeys();
    this.finish();
    this.endTransaction();
    return true;
  }

  /**
   * Handles keys that are in several shards or slots. If keys have moved since WATCH, the transaction is aborted as if a
   * watched key had changed, because that is the failure that clients retry. Otherwise the error says what to do.
   */
  private rejectSeparateKeys(): void {
    this.isAborted = this.watched !== null && this.watched.routingVersion !== this.routingVersion;
    this.rejection = this.isAborted ? '' : `${this.rejection}. ${this.placementHint()}`;
    this.partCount = 0;
  }

  /** Returns a hint on how to put the watched keys and the commands' keys in one shard. */
  private placementHint(): string {
    const { args, server } = this;
    const hint = new PlacementHint();
    let { database } = this;
    this.watched?.forEach((watchedIn, key) => hint.add(watchedIn, key));
    args.rewind();
    for (let left = args.length, budget = HINT_ARGUMENTS_MAX; left > 0; left--) {
      const spec = server.commands[args.moveToNext()] as CommandSpec;
      if (spec.node?.selectsDatabase === true) {
        const selected = args.count === 2 ? parseInteger(args.bytes, args.start(1), args.end(1)) : -1;
        if (selected >= 0 && selected < DATABASE_COUNT) database = selected;
      }
      if (spec.access === ShardAccess.none) continue;
      const command = spec.command.resolve(args);
      if (command.keys.length === 0 && this.rejection === SEVERAL_SHARDS)
        return `Run '${spec.name}' outside the transaction, because it uses all shards`;
      // Placing the whole database also covers the keys that there is no time to look at.
      if ((budget -= args.count) < 0) hint.addDatabase(database);
      else addKeys(hint, database, command, args);
    }
    return hint.text();
  }

  /** Ends the client's transaction now, or after the shards have responded if there is more to do then. */
  private endTransaction(): void {
    const { client, database, rejection, reply } = this;
    if (client.tracking !== null) client.tracking.caching = null;
    const isLarge = this.replyElements > SMALL_REPLY_ELEMENTS_MAX;
    const late = this.late ?? (isLarge ? new LateCommands(this.server, this.caller, reply) : null);
    this.isBlocking = late !== null || this.watched !== null || client.database !== database;
    if (rejection !== '') client.database = database;
    if (rejection !== '' || !this.isBlocking) return client.transaction.end();
    reply.onDecided = (hasRun) => {
      if (hasRun && late !== null) return late.run();
      if (!hasRun) client.database = database;
      client.transaction.end();
    };
  }

  private addCommand(commandIndex: number): void {
    const { reply, args, server } = this;
    this.commandIndex = commandIndex;
    const { spec } = this;
    // Scripts may have been disabled since the command was queued.
    this.rejection = scriptRejectionOf(spec, args, server);
    if (this.rejection !== '') return;
    this.replyElements += args.count >> 1;
    const runsInPlace = spec.node?.selectsDatabase ?? spec.node?.usesScriptStore;
    if (spec.access === ShardAccess.none && !runsInPlace) {
      this.late ??= new LateCommands(server, this.caller, reply);
      this.late.add({ spec, index: reply.length, position: args.position });
      return reply.addStep(null);
    }
    const { tracking } = this.client;
    const command = spec.command.resolve(args);
    if (tracking !== null) server.tracking.onCommand(tracking, command, args);
    if (!this.client.isClosed) dispatch(this, spec, command);
    if (this.finished !== null) reply.addStep(this.finished);
    this.finished = this.joined = null;
  }

  private finish(): void {
    const writes: boolean[] = [];
    const counts: number[] = [];
    for (let i = 0; i < this.partCount; i++) {
      const part = this.parts[i] as TransactionPart;
      part.finish();
      writes.push(part.isWrite);
      counts.push(part.count);
    }
    this.reply.expect(writes, counts);
    if (this.scripts.size > 0) this.scripts.clear();
  }

  /** Releases large buffers after the parts have been sent. */
  shrink(): void {
    this.parts.length = Math.min(this.parts.length, PARTS_KEPT_MAX);
    for (const part of this.parts) part.shrink();
  }

  private get spec(): CommandSpec {
    return this.server.commands[this.commandIndex] as CommandSpec;
  }

  // Commands for shards.

  submit(slot: Slot, keys: number): void {
    this.reply.addResult(this.addToPart(slot, keys), this.commandIndex);
  }

  sendThroughLog(): void {
    this.needsLog = true;
  }

  sharesScript(slot: Slot, script: Script): boolean {
    const shard = this.shardOf(slot);
    const shards = this.scripts.get(script) ?? new Set<number>();
    const isShared = shards.has(shard);
    this.scripts.set(script, shards.add(shard));
    return isShared;
  }

  beginScatterGather(join: Join, parts: number, _keys: number, partOfKey: Int32Array | null): void {
    const { spec } = this;
    const { mayWrite } = this.client.transaction;
    const command = new ScatterGather(NO_SEQUENCE, join, spec.isWrite, parts, partOfKey, mayWrite);
    this.joined = new JoinedReply(command, spec);
    this.reply.addStep(this.joined);
  }

  submitPart(slot: Slot): void {
    this.joined?.partOfResult.push(this.addToPart(slot, 1));
  }

  /**
   * Adds a scan to the transaction. Each of its cursors gets only one query. If the scan needs more, its reply is an
   * error.
   */
  startScan(command: QueryingCommand): void {
    const { scratch } = this.server;
    const scan = command.inOneStep();
    const joined = new JoinedReply(scan, this.spec);
    for (let cursor = 0; cursor < scan.cursorCount; cursor++) {
      scratch.reset();
      joined.partOfResult.push(this.addToPart(scan.encodeQuery(cursor, scratch), 0));
    }
    this.reply.addStep(joined);
  }

  override replyLimitError(text: string): void {
    // A later command may delete the data that this one would have returned.
    if (this.client.transaction.mayWrite) this.rejection = text;
    else this.replyError(text);
  }

  replyLater(): void {
    this.replyError(
      `ERR '${this.spec.name}' has to query other nodes first, so it cannot be used in a transaction`,
    );
  }

  replyOnceDone(): () => void {
    this.replyLater();
    return () => undefined;
  }

  /** Adds the command in `scratch` to the part for the shard of `slot`, and returns the part's number. */
  private addToPart(slot: Slot, keys: number): number {
    const { scratch } = this.server;
    putDatabase(scratch.buffer, 0, this.client.database);
    if (keys > 0 && this.routing.mode === 'moved') {
      if (this.slot === NO_SLOT) this.slot = slot;
      else if (this.slot !== slot) this.rejection = SEVERAL_SLOTS;
    }
    const number = this.partAt(slot);
    this.replyElements++;
    this.encodedBytes += scratch.length;
    if (this.encodedBytes > this.server.limits.commandBytesMax) this.rejection = TOO_LARGE;
    else (this.parts[number] as TransactionPart).add(scratch, slot);
    return number;
  }

  private shardOf(slot: Slot): number {
    return slot === ACROSS_SHARDS ? SEVERAL : this.server.gateway.shardOf(slot);
  }

  /**
   * Returns the number of the part for the shard of `slot`, creating it if needed. An atomic transaction has only one
   * part.
   */
  private partAt(slot: Slot): number {
    const { parts, partCount, watched } = this;
    const shard = this.shardOf(slot);
    for (let i = 0; i < partCount; i++) if ((parts[i] as TransactionPart).shard === shard) return i;
    if (shard < 0) this.rejection = failureText('SHARD_LEADER_UNKNOWN', '');
    if (partCount > 0 && this.routing.isAtomic) {
      (parts[0] as TransactionPart).slot = ACROSS_SHARDS;
      return 0;
    }
    if (partCount > 0 && watched !== null) this.rejection = SEVERAL_SHARDS;
    const part = (parts[partCount] ??= new TransactionPart());
    part.begin(shard, slot, watched);
    return this.partCount++;
  }
}

const BUFFER_INITIAL = 256;

/** The encoded transaction that one shard gets, or that runs across shards. */
export class TransactionPart {
  /** A slot of the shard, or `ACROSS_SHARDS`. */
  slot: Slot = 0;
  /** Each command's slot, which determines where a command without keys runs. */
  slots: Slot[] = [];
  shard = 0;
  /** Whether any of the part's commands may write. */
  isWrite = false;
  encoded = new ByteWriter(BUFFER_INITIAL);
  count = 0;
  private commandsAt = 0;

  begin(shard: number, slot: Slot, watched: WatchedKeys | null): void {
    this.shard = shard;
    this.slot = slot;
    this.isWrite = false;
    this.count = 0;
    this.encoded.reset();
    beginTransaction(this.encoded, watched === null ? 0 : watched.count);
    watched?.writeTo(this.encoded);
    this.commandsAt = beginNestedCommands(this.encoded);
  }

  add({ buffer, length }: ByteWriter, slot: Slot): void {
    appendCommand(this.encoded, buffer, 0, length);
    this.slots[this.count++] = slot;
    this.isWrite ||= isWriteOp(buffer[0] as number);
  }

  finish(): void {
    finishTransaction(this.encoded, 0, this.commandsAt, this.count, !this.isWrite);
  }

  shrink(): void {
    if (this.encoded.buffer.length <= SCRATCH_BYTES_KEPT_MAX) return;
    this.encoded = new ByteWriter(BUFFER_INITIAL);
    this.slots = [];
  }
}
