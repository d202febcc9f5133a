/**
 * Encodes a client's queued commands as one transaction, and creates the reply that waits for its result. All
 * connections share one builder, which holds the most recently built transaction. If building takes more than one event
 * loop turn, the connection takes the builder for itself, and the server creates a new one for the other connections.
 *
 * Data commands are encoded just as they are outside a transaction. Commands that need no shard run after the shards
 * have responded (late-commands.ts), so a message is published only once the transaction has taken effect. SELECT and
 * SCRIPT run immediately, because they determine what later commands mean.
 * Nothing is encoded before EXEC, because of such a SELECT, and because Redis reports the commands' errors only then.
 */
import {
  appendCommand,
  ByteWriter,
  isLarge,
  PlacementHint,
  type PreparedBuffer,
  type Slot,
} from '../../../../foundation/base/index.js';
import { ACROSS_SHARDS, addKeys, SCRATCH_BYTES_KEPT_MAX, SEVERAL_SLOTS } from '../../../gateway/port.js';
import {
  beginNestedCommands,
  beginTransaction,
  failureText,
  finishTransaction,
  isWriteOp,
  markAsNoTouch,
  putDatabase,
  type Script,
} from '../../../../shard/protocol/index.js';
import { needsScripts, SCRIPTS_DISABLED } from '../../../../shard/kv/index.js';
import { ShardAccess, type CommandContext, type CommandSpec } from '../command-context.js';
import { dispatch } from '../dispatch.js';
import type { QueryingCommand } from '../scans/multi-shard-command.js';
import { LateCommands } from './late-commands.js';
import { orderMessages, writtenKeyOf, type WrittenKey } from './ordered-messages.js';
import { QueuedContext, type TransactionCaller } from './queued-context.js';
import { ScanReply } from './scan-reply.js';
import { TransactionReply } from './transaction-reply.js';
import type { WatchedKeys } from './watched-keys.js';
import { shapeOfTransaction, UNREPLAYABLE_SHAPE } from '../resumable.js';

const TOO_LARGE = failureText('TOO_LARGE', 'when encoded, the transaction exceeds limits.commandBytesMax');
const PERMISSIONS_CHANGED = "EXECABORT Transaction discarded because the user's permissions changed";
/** If a transaction has more than about this many results and keys, its reply is encoded over several turns. */
const SMALL_REPLY_ELEMENTS_MAX = 1024;
const HINT_ARGUMENTS_MAX = 4096;
export const NO_SLOT = -1;
const BUFFER_INITIAL = 256;

export class TransactionBuilder extends QueuedContext implements CommandContext {
  encoded = new ByteWriter(BUFFER_INITIAL);
  /** Where the transaction runs (see `CommandGateway.locate`), or `NO_SLOT` if it needs no shard. */
  slot = NO_SLOT;
  /** Each encoded command's slot. See `Request.slots`. */
  slots: Slot[] = [];
  reply!: TransactionReply;
  /** Whether the connection's next commands have to wait for the reply. */
  isBlocking = false;
  /** Whether the transaction must go through the log, even if it only reads. */
  needsLog = false;
  /** Why the transaction can't run, or null if it can. */
  rejection: string | null = null;
  /** See `Request.shape`. */
  shape = 0;

  /** The index in `server.commands` of the command that is being added. */
  private commandIndex = 0;
  private watched: WatchedKeys | null = null;
  private hasScan = false;
  /** Whether a command such as OBJECT IDLETIME reads what differs between replicas. It would fail if its reply were stored. */
  private readsReplica = false;
  /** On a listener for Redis Cluster clients (`moved` mode), all keys must have the first key's slot. */
  private firstKeySlot = NO_SLOT;
  /** The client's database before EXEC. */
  private database = 0;
  /** Where the commands begin in `encoded`. */
  private commandsAt = 0;
  /** The total size of the commands. */
  private encodedBytes = 0;
  private replyElements = 0;
  private commandsLeft = 0;
  /** The routing version of the map that the slots are based on. */
  private routingVersion = 0;
  /** Replaces the server's scratch buffer while a large command is encoded. */
  private largeScratch: Uint8Array | null = null;
  private late: LateCommands | null = null;
  /** The first key that is written. It is only looked for if the transaction has late commands. */
  private writtenKey: WrittenKey | null = null;
  /** For each script, a slot of each shard that gets its text. */
  private readonly scripts = new Map<Script, Slot[]>();

  /**
   * Starts building the connection's queued transaction. `build` does the work. For a large transaction, `memory` has
   * room for its `encodedCapacity` and `scratchCapacity`.
   */
  begin(caller: TransactionCaller, memory: PreparedBuffer | null = null): void {
    const { commands, watched } = caller.client.transaction;
    if (memory !== null) {
      const { encodedCapacity, scratchCapacity } = caller.client.transaction;
      this.encoded.buffer = memory.take(encodedCapacity) ?? this.encoded.buffer;
      this.largeScratch = memory.take(scratchCapacity);
    }
    this.caller = caller;
    this.args = commands;
    this.watched = watched;
    this.database = caller.client.database;
    this.reply = new TransactionReply(this.server.commands);
    this.rejection = null;
    this.needsLog = this.hasScan = this.readsReplica = false;
    this.slot = this.firstKeySlot = NO_SLOT;
    this.slots.length = this.encodedBytes = this.replyElements = 0;
    this.commandsLeft = commands.length;
    this.late = this.writtenKey = null;
    if (this.scripts.size > 0) this.scripts.clear();
    this.routingVersion = this.server.directory.map().routingVersion;
    this.encoded.reset();
    beginTransaction(this.encoded, watched?.count ?? 0);
    if (watched !== null) this.encoded.bytes(watched.bytes);
    this.commandsAt = beginNestedCommands(this.encoded);
    if (watched !== null)
      for (const { database, key } of watched.keys())
        this.include(this.server.gateway.placements.slotOf(database, key));
    commands.rewind();
  }

  /**
   * Builds as much as the turn allows, and returns whether it has finished. If so, either `rejection` is set, or the
   * transaction is ready to send and `reply` is waiting for its result.
   */
  build(): boolean {
    const { args } = this;
    const { turns, directory } = this.server;
    // Restart if keys have moved since the last turn. The slots that were found so far may be outdated.
    if (directory.map().routingVersion !== this.routingVersion) {
      this.client.database = this.database;
      this.begin(this.caller);
    }
    if (this.client.user === null || this.client.transaction.isFailed) this.rejection = PERMISSIONS_CHANGED;
    for (; this.commandsLeft > 0 && this.rejection === null; this.commandsLeft--) {
      if (turns.isWorkDone) return false;
      const bytesBefore = this.encodedBytes;
      this.addCommand(args.moveToNext());
      turns.addStep(this.encodedBytes - bytesBefore);
      // With CLIENT TRACKING, adding a command can send invalidation messages, which may exceed the client's output
      // limit. The connection is then closed, and its queued commands are gone.
      if (this.client.isClosed) return false;
    }
    if (this.rejection === SEVERAL_SLOTS) this.rejectSeparateKeys();
    const isUnreplayable = this.hasScan || (this.readsReplica && !this.reply.isWrite);
    const resultCount = this.slots.length;
    const { late, slot } = this;
    const stored = this.client.resumable?.storedReply;
    if (late !== null && this.rejection === null && slot !== NO_SLOT) {
      if (stored === undefined) this.addMessages(late);
      else if (stored.shape === shapeOfTransaction(resultCount, true))
        late.published = { slot, receipts: [] };
    }
    const hasMessages = late !== null && late.published !== null;
    this.shape = isUnreplayable ? UNREPLAYABLE_SHAPE : shapeOfTransaction(resultCount, hasMessages);
    this.finish();
    this.endTransaction();
    return true;
  }

  /** Handles keys that are in several slots. The error says what to do. */
  private rejectSeparateKeys(): void {
    this.rejection = `${SEVERAL_SLOTS}. ${this.placementHint()}`;
    this.slot = NO_SLOT;
  }

  /** Returns a hint on how to put the watched keys and the commands' keys in one shard. */
  private placementHint(): string {
    const { args, server, database } = this;
    const hint = new PlacementHint();
    for (const watched of this.watched?.keys() ?? []) hint.add(watched.database, watched.key);
    args.rewind();
    for (let left = args.length, budget = HINT_ARGUMENTS_MAX; left > 0; left--) {
      const spec = server.commands[args.moveToNext()] as CommandSpec;
      if (spec.access === ShardAccess.none) continue;
      const command = spec.command.resolve(args);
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
    if (rejection !== null) client.database = database;
    if (rejection !== null || !this.isBlocking) return client.transaction.end();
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
    this.rejection =
      needsScripts(spec.command.resolve(args)) && !server.scriptsEnabled() ? SCRIPTS_DISABLED : null;
    if (this.rejection !== null) return;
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
    const { scratch } = server;
    const { buffer } = scratch;
    const largeScratch =
      this.largeScratch !== null && isLarge(args.end(args.count - 1) - args.start(0))
        ? this.largeScratch
        : null;
    if (largeScratch !== null) scratch.buffer = largeScratch;
    if (!this.client.isClosed) dispatch(this, spec, command);
    if (largeScratch !== null) scratch.buffer = buffer;
    if (this.finished !== null) reply.addStep(this.finished);
    this.finished = null;
  }

  private addMessages(late: LateCommands): void {
    const { server, slot, writtenKey } = this;
    const ordered = writtenKey && orderMessages(server, slot, writtenKey, late.commands, this.args);
    if (ordered === null || this.encodedBytes + ordered.command.length > server.limits.commandBytesMax)
      return;
    // The command comes last, so that the reply can ignore its result.
    appendCommand(this.encoded, ordered.command, 0, ordered.command.length);
    this.slots.push(slot);
    late.published = { slot, receipts: ordered.receipts };
  }

  private finish(): void {
    finishTransaction(this.encoded, 0, this.commandsAt, this.slots.length, !this.reply.isWrite);
    this.largeScratch = null;
    if (this.scripts.size > 0) this.scripts.clear();
  }

  /** Releases large buffers after the transaction has been sent. */
  shrink(): void {
    if (this.encoded.buffer.length <= SCRATCH_BYTES_KEPT_MAX) return;
    this.encoded = new ByteWriter(BUFFER_INITIAL);
    this.slots = [];
  }

  /** Whether a placement may have separated the keys since WATCH. The client couldn't know, so they may be apart. */
  private get haveKeysMoved(): boolean {
    return this.watched !== null && this.watched.routingVersion !== this.routingVersion;
  }

  private get spec(): CommandSpec {
    return this.caller.commandTable[this.commandIndex] as CommandSpec;
  }

  // Commands for shards.

  submit(slot: Slot, keys: number): void {
    const { args, client } = this;
    this.readsReplica ||= this.spec.name === 'object';
    this.add(slot, keys);
    this.reply.addResult(this.commandIndex);
    if (client.transaction.hasLateCommands && isWriteOp(this.server.scratch.buffer[0] as number))
      this.writtenKey ??= writtenKeyOf(
        client.database,
        args,
        this.spec.command.resolve(args).firstKeyIn(args),
      );
  }

  get queuedIndex(): number {
    return this.args.length - this.commandsLeft;
  }

  sendThroughLog(): void {
    this.needsLog = true;
  }

  sharesScript(slot: Slot, script: Script): boolean {
    const { gateway } = this.server;
    const slots = this.scripts.get(script) ?? [];
    if (slots.some((other) => other === slot || gateway.commonSlot(other, slot) !== ACROSS_SHARDS))
      return true;
    this.scripts.set(script, [...slots, slot]);
    return false;
  }

  /**
   * Adds a scan to the transaction. Each of its cursors gets only one query. If the scan needs more, its reply is an
   * error.
   */
  startScan(command: QueryingCommand): void {
    const { scratch } = this.server;
    const scan = command.inOneStep();
    this.hasScan = true;
    for (let cursor = 0; cursor < scan.cursorCount; cursor++) {
      scratch.reset();
      this.add(scan.encodeQuery(cursor, scratch), 0);
    }
    this.reply.addStep(new ScanReply(scan, this.spec.name));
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

  /** Adds the command in `scratch` to the transaction. */
  private add(slot: Slot, keys: number): void {
    const { scratch, limits } = this.server;
    putDatabase(scratch.buffer, 0, this.client.database);
    if (this.client.isNoTouch) markAsNoTouch(scratch.buffer);
    if (keys > 0 && this.routing.mode === 'moved' && !this.haveKeysMoved) {
      if (this.firstKeySlot === NO_SLOT) this.firstKeySlot = slot;
      else if (this.firstKeySlot !== slot) this.rejection = SEVERAL_SLOTS;
    }
    this.include(slot);
    this.replyElements++;
    // A command may grow when it is encoded, such as an EVALSHA that needs its script's text.
    this.encodedBytes += scratch.length;
    if (this.encodedBytes > limits.commandBytesMax) return void (this.rejection = TOO_LARGE);
    appendCommand(this.encoded, scratch.buffer, 0, scratch.length);
    this.slots.push(slot);
    this.reply.isWrite ||= isWriteOp(scratch.buffer[0] as number);
  }

  /** Makes the transaction run in this slot too. */
  private include(slot: Slot): void {
    this.slot = this.slot === NO_SLOT ? slot : this.server.gateway.commonSlot(this.slot, slot);
  }
}
