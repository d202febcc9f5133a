/**
 * Makes a transaction for each shard out of the commands that a client queued, and the reply that waits for their
 * results. One builder serves all connections: it holds the transaction that was built last.
 *
 * It runs the functions of the commands, and stands in for the connection: what a function sends to a shard becomes a
 * part of the transaction. Commands that need no shard run when the shards have answered (late-commands.ts). So a message
 * is published only if the transaction took effect, and after that. SELECT and SCRIPT run at once, because they decide
 * what the later commands mean.
 */
import type { Slot } from '../../../base/index.js';
import { putDatabase, type Script } from '../../../kv/index.js';
import { ShardAccess } from '../commands/command-table.js';
import type { CommandContext } from '../dispatch/command-context.js';
import type { CommandSpec } from '../dispatch/command-spec.js';
import type { MultiShardScan } from '../multi-shard/multi-shard-scan.js';
import { ScatterGather, type Join } from '../multi-shard/scatter-gather.js';
import { failureText } from '../protocol/error-table.js';
import { LateCommands } from './late-commands.js';
import { QueuedContext, type TransactionCaller } from './queued-context.js';
import { TransactionPart } from './transaction-part.js';
import { TransactionReply } from './transaction-reply.js';
import { JoinedReply } from './transaction-steps.js';
import type { WatchedKeys } from './watched-keys.js';

const CROSS_SLOT = "CROSSSLOT Keys in request don't hash to the same slot";
const SEVERAL_SHARDS =
  'CROSSSLOT the keys of this transaction are in several shards, and nothing was applied. Give them a common hash ' +
  'tag, as in {user1}:name and {user1}:mail, or use a cluster with one shard (--shards 1)';
const NO_SLOT = -1;
/** The sequence of a command that is not in the order of replies by itself. */
const NO_SEQUENCE = -1;
/** Parts, and with them their buffers, that are kept for the next transaction. */
const PARTS_KEPT_MAX = 16;

export class TransactionBuilder extends QueuedContext implements CommandContext {
  /** The parts of the transaction, of which the first `partCount` count. The others are kept for later ones. */
  readonly parts: TransactionPart[] = [];
  partCount = 0;
  reply!: TransactionReply;
  /** Whether the connection's next commands have to wait for the reply. */
  isBlocking = false;

  /** Row of the command whose function is running. */
  private row = 0;
  private watched: WatchedKeys | null = null;
  /** The slot of the first key: on a `moved` listener all others must have the same. */
  private slot = NO_SLOT;
  /** Why the transaction can't run; '' if it can. */
  private refusal = '';
  private late: LateCommands | null = null;
  /** The command whose parts are being submitted. */
  private joined: JoinedReply | null = null;

  /**
   * Builds the transaction that the connection has queued. Returns '' when the parts are ready to be sent, and `reply`
   * waits for their results; else why the transaction can't run. It has no parts when no command needs a shard.
   */
  build(caller: TransactionCaller): string {
    const { client } = caller;
    const { database } = client;
    this.begin(caller);
    for (const slot of this.watched?.slots ?? []) this.partAt(slot);
    const { args, reply } = this;
    args.rewind();
    for (let left = args.length; left > 0 && this.refusal === ''; left--) this.addCommand(args.moveToNext());
    this.finish();
    const { late, refusal } = this;
    this.isBlocking = late !== null || this.watched !== null || client.database !== database;
    if (refusal !== '') client.database = database;
    if (refusal !== '' || !this.isBlocking) {
      client.transaction.end();
      return refusal;
    }
    reply.onDecided = (hasRun) => {
      if (hasRun) late?.run();
      else client.database = database;
      client.transaction.end();
    };
    return '';
  }

  private begin(caller: TransactionCaller): void {
    const { commands, watched } = caller.client.transaction;
    this.caller = caller;
    this.args = commands;
    this.watched = watched;
    this.reply = new TransactionReply(this.server.commands.rows);
    this.refusal = '';
    this.slot = NO_SLOT;
    this.partCount = 0;
    this.late = null;
  }

  private addCommand(row: number): void {
    const { reply, args, server } = this;
    this.row = row;
    const { spec } = this;
    const runsInPlace = spec.selectsDatabase ?? spec.usesScriptStore;
    if (server.commands.accessOf(row) === ShardAccess.none && !runsInPlace) {
      this.late ??= new LateCommands(server, this.caller, reply);
      this.late.add({ spec, index: reply.length, position: args.position });
      return reply.addStep(null);
    }
    const { tracking } = this.client;
    if (tracking !== null) server.tracking.onCommand(tracking, spec, args);
    server.scratch.reset();
    spec.run(this);
    if (this.finished !== null) reply.addStep(this.finished);
    this.finished = this.joined = null;
  }

  private finish(): void {
    const writes: boolean[] = [];
    for (let i = 0; i < this.partCount; i++) {
      const part = this.parts[i] as TransactionPart;
      part.finish();
      writes.push(part.isWrite);
    }
    this.reply.expect(writes);
  }

  /** Gives large buffers back, after the parts were sent. */
  shrink(): void {
    this.parts.length = Math.min(this.parts.length, PARTS_KEPT_MAX);
    for (const part of this.parts) part.shrink();
  }

  private get spec(): CommandSpec {
    return this.server.commands.rows[this.row] as CommandSpec;
  }

  // Commands for shards.

  submit(slot: Slot, keys: number): void {
    this.reply.addResult(this.addToPart(slot, keys), this.row);
  }

  sharesScript(slot: Slot, script: Script): boolean {
    const { scripts } = this.parts[this.partAt(slot)] as TransactionPart;
    const isShared = scripts.has(script);
    scripts.add(script);
    return isShared;
  }

  beginScatterGather(join: Join, parts: number, _keys: number, partOfKey: Int32Array | null): void {
    const { spec } = this;
    const isWrite = spec.flags.includes('write');
    this.joined = new JoinedReply(new ScatterGather(NO_SEQUENCE, join, isWrite, parts, partOfKey), spec);
    this.reply.addStep(this.joined);
  }

  submitPart(slot: Slot): void {
    this.joined?.partOfResult.push(this.addToPart(slot, 1));
  }

  /** Each cursor of the scan gets one query. If that isn't enough, the reply is an error. */
  startScan(command: MultiShardScan): void {
    const { scratch } = this.server;
    const scan = command.inOneStep();
    const joined = new JoinedReply(scan, this.spec);
    for (let cursor = 0; cursor < scan.cursorCount; cursor++) {
      scratch.reset();
      joined.partOfResult.push(this.addToPart(scan.encodeQuery(cursor, scratch), 0));
    }
    this.reply.addStep(joined);
  }

  replyLater(): void {
    this.replyError(
      `ERR '${this.spec.name}' has to ask other nodes first, and can not be part of a transaction`,
    );
  }

  replyOnceDone(): () => void {
    this.replyLater();
    return () => undefined;
  }

  /** Adds the command in `scratch` to the part for the shard of `slot`; returns the number of the part. */
  private addToPart(slot: Slot, keys: number): number {
    const { scratch } = this.server;
    putDatabase(scratch.buffer, 0, this.client.database);
    if (keys > 0 && this.routing.mode === 'moved') {
      if (this.slot === NO_SLOT) this.slot = slot;
      else if (this.slot !== slot) this.refusal = CROSS_SLOT;
    }
    const number = this.partAt(slot);
    (this.parts[number] as TransactionPart).add(scratch);
    return number;
  }

  /** The number of the part for the shard of `slot`, which begins now if there is none. */
  private partAt(slot: Slot): number {
    const { parts, partCount, watched } = this;
    const shard = this.server.gateway.shardOf(slot);
    for (let i = 0; i < partCount; i++) if ((parts[i] as TransactionPart).shard === shard) return i;
    if (shard < 0) this.refusal = failureText('SHARD_LEADER_UNKNOWN', '');
    if (partCount > 0 && (watched !== null || this.routing.isStrict)) this.refusal = SEVERAL_SHARDS;
    const part = (parts[partCount] ??= new TransactionPart());
    part.begin(shard, slot, watched);
    return this.partCount++;
  }
}
