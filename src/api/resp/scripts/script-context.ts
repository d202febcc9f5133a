/**
 * Runs the commands that a script calls: by the same functions as for clients, but each at once, on the one shard of the
 * script.
 *
 * What a command answers here can decide what a script writes. So it must be the same on every replica, now and when an old
 * log is applied again: nothing here depends on a clock, random numbers or settings of the node. A test holds the answers
 * to a corpus of scripts.
 */
import { assert, ByteReader, ByteWriter, EMPTY_BYTES, Prng, type Slot } from '../../../base/index.js';
import {
  BudgetExceededError,
  GROWN_VALUE_BYTES_MAX,
  putDatabase,
  SCRIPT_MESSAGES_BYTES_MAX,
  STRING_BYTES_MAX,
  type Pausable,
  type RestOfWork,
  type ScriptCall,
  type ScriptArguments,
} from '../../../kv/index.js';
import type { ClusterDirectory, CommandGateway, ShardRange } from '../../../gateway/index.js';
import { ClientState } from '../dispatch/client-state.js';
import type { CommandContext, CommandServer } from '../dispatch/command-context.js';
import type { CommandSpec } from '../dispatch/command-spec.js';
import { DirectReplies } from '../dispatch/direct-replies.js';
import { ListenerRouting } from '../dispatch/listener-routing.js';
import { KEYS_BYTES_MAX } from '../limits.js';
import { KeySplitter } from '../multi-shard/key-splitter.js';
import type { MultiShardScan } from '../multi-shard/multi-shard-scan.js';
import { expandedLengthOf } from '../protocol/dump-payload.js';
import { writeError, writeInt, type RespVersion } from '../protocol/reply-writer.js';
import { ResultEncoder, Shape } from '../protocol/result-encoder.js';

/** DUMP and RESTORE compute a checksum of their payload. */
const CHECKSUM_STEPS_PER_BYTE = 1;
/** Decompressing can't pause. This much takes about 50 ms. */
const EXPANDED_BYTES_MAX = 16 * 1024 * 1024;
const EXPANDED_BYTES_PER_STEP = 4;
/** A script can pause between getting a longer result and encoding it. */
const LONG_RESULT_BYTES = 1024 * 1024;
const NO_ARGUMENTS: ScriptArguments = { bytes: EMPTY_BYTES, count: 0, start: () => 0, end: () => 0 };

function unreachable(): never {
  assert(false, 'a command of a script asked for the cluster');
}

const NO_DIRECTORY: ClusterDirectory = {
  nodeId: 0,
  clusterId: unreachable,
  map: unreachable,
  leaderOf: unreachable,
  servesAnyReads: unreachable,
  leaderTermOf: unreachable,
  onChange: unreachable,
};

export class ScriptContext extends DirectReplies implements CommandContext {
  readonly client = new ClientState();
  readonly login = { logIn: unreachable, reset: unreachable };
  readonly id = 0;
  readonly nowMs = 0;
  readonly server: CommandServer;
  readonly routing: ListenerRouting;
  args: ScriptArguments = NO_ARGUMENTS;

  private script: ScriptCall | null = null;
  /** Made for the first command of a script that needs one. */
  private random: Prng | null = null;
  private readonly shard = { shard: 0, firstSlot: 0, lastSlot: 0 };
  private readonly shards: readonly ShardRange[] = [this.shard];
  private readonly encoder = new ResultEncoder();
  private readonly reader = new ByteReader(EMPTY_BYTES);
  /** The result of the state machine for one command. */
  private result = new ByteWriter(256);
  private reply = new ByteWriter(0);
  private spec: CommandSpec | null = null;
  /** What is left of the command whose function has just run. */
  private rest: Pausable<void> | null = null;

  constructor() {
    super();
    const gateway: CommandGateway = {
      submit: unreachable,
      forget: unreachable,
      // A key of another shard is found by the state machine.
      shardOf: () => 0,
      shards: () => this.shards,
      hasRoom: true,
      onRoom: unreachable,
    };
    // Commands that use the rest of it can't be called by scripts.
    const server: Pick<
      CommandServer,
      'gateway' | 'clock' | 'entropy' | 'splitter' | 'scratch' | 'valueBytesMax' | 'clusterVersion'
    > = {
      gateway,
      clock: { wallMs: () => this.call.nowMs, monoMs: unreachable },
      entropy: {
        u32: () => this.prng.u32(),
        below: (limit) => this.prng.below(limit),
        bytes: unreachable,
      },
      splitter: new KeySplitter(),
      scratch: new ByteWriter(256),
      valueBytesMax: GROWN_VALUE_BYTES_MAX,
      clusterVersion: () => this.call.clusterVersion,
    };
    this.server = server as CommandServer;
    this.routing = new ListenerRouting('forward', gateway, NO_DIRECTORY);
  }

  /** The script that is running. */
  get call(): ScriptCall {
    assert(this.script, 'no script is running');
    return this.script;
  }

  /** A script begins, or ended (null). */
  begin(call: ScriptCall | null): void {
    this.script = call;
    if (call === null) return this.release();
    // No command that a script may call changes anything else of it.
    this.client.database = call.database;
    this.random = null;
    this.shard.firstSlot = call.firstSlot;
    this.shard.lastSlot = call.lastSlot;
  }

  /** Runs the command, and appends its reply. Returns null when that is done, or else the rest of the work. */
  run(
    spec: CommandSpec,
    args: ScriptArguments,
    version: RespVersion,
    reply: ByteWriter,
  ): Pausable<void> | null {
    this.spec = spec;
    this.args = args;
    this.reply = reply;
    this.client.version = version;
    this.server.scratch.reset();
    if (spec.shape === Shape.restored && !this.chargeRestore()) return null;
    spec.run(this);
    const { rest } = this;
    this.rest = null;
    return rest;
  }

  /** Replies with an error and returns false if the payload would take too long to decompress. */
  private chargeRestore(): boolean {
    const { args } = this;
    const expandedBytes = expandedLengthOf(args.bytes, args.start(3), args.end(3));
    if (expandedBytes > EXPANDED_BYTES_MAX) {
      this.replyError(`ERR a script can restore compressed values of at most ${EXPANDED_BYTES_MAX} bytes`);
      return false;
    }
    const payloadBytes = args.end(3) - args.start(3);
    this.call.budget.charge(
      CHECKSUM_STEPS_PER_BYTE * payloadBytes + Math.ceil(expandedBytes / EXPANDED_BYTES_PER_STEP),
    );
    return true;
  }

  /** Nobody knows yet how many clients will get the message. */
  publish(toShardChannel: boolean, args: ScriptArguments, reply: ByteWriter): void {
    if (this.call.publish(toShardChannel, args)) writeInt(reply, 0);
    else writeError(reply, `ERR a script may publish at most ${SCRIPT_MESSAGES_BYTES_MAX} bytes`);
  }

  submit(_slot: Slot, _keys: number): void {
    const rest = this.runScratch();
    if (rest === undefined && this.result.length <= LONG_RESULT_BYTES) this.encodeResult();
    else this.rest = this.finishCommand(rest);
  }

  private *finishCommand(rest: RestOfWork): Pausable<void> {
    if (rest !== undefined) yield* rest;
    if (this.call.budget.shouldPause) yield;
    this.encodeResult();
  }

  private encodeResult(): void {
    const { result } = this;
    const { shape, name } = this.spec as CommandSpec;
    if (shape === Shape.dump) {
      // The payload could not become a string, so its checksum would be wasted.
      if (result.length > STRING_BYTES_MAX) throw new BudgetExceededError('memory');
      this.call.budget.charge(CHECKSUM_STEPS_PER_BYTE * result.length);
    }
    this.encoder.encode(this.reply, result.buffer, 0, result.length, shape, this.client.version, name);
  }

  startScan(scan: MultiShardScan): void {
    this.rest = this.runScan(scan);
  }

  private *runScan(scan: MultiShardScan): Pausable<void> {
    const { scratch } = this.server;
    for (let cursor = 0; cursor < scan.cursorCount; cursor++) {
      let hasMore = true;
      while (hasMore) {
        scratch.reset();
        scan.encodeQuery(cursor, scratch);
        const rest = this.runScratch();
        if (rest !== undefined) yield* rest;
        const { buffer, length } = this.result;
        hasMore = scan.takeResult(cursor, this.reader.reset(buffer, 0, length), KEYS_BYTES_MAX);
        if (this.call.budget.shouldPause) yield;
      }
    }
    scan.encode(this.reply, this.client.version, (this.spec as CommandSpec).name, this.encoder);
  }

  /** Only commands for several shards have parts. */
  beginScatterGather(): void {
    unreachable();
  }

  submitPart(): void {
    unreachable();
  }

  beginReply(): ByteWriter {
    return this.reply;
  }

  endReply(): void {
    // The reply is complete as it is.
  }

  // Commands that use these can't be called by scripts.

  runTransaction(): void {
    unreachable();
  }

  startMonitoring(): void {
    unreachable();
  }

  get receiver(): never {
    return unreachable();
  }

  forgetMessages(): void {
    unreachable();
  }

  hasUnansweredWrites(): boolean {
    return false;
  }

  replyLater(): void {
    unreachable();
  }

  replyOnceDone(): never {
    return unreachable();
  }

  quit(): void {
    unreachable();
  }

  private get prng(): Prng {
    return (this.random ??= new Prng(this.call.seed));
  }

  /** Runs the command in `scratch`; its result is in `result`. */
  private runScratch(): RestOfWork {
    const { scratch } = this.server;
    putDatabase(scratch.buffer, 0, this.client.database);
    this.result.reset();
    return this.call.run(scratch.buffer, 0, scratch.length, this.result);
  }

  /** Drops what belonged to the script. */
  private release(): void {
    this.args = NO_ARGUMENTS;
    if (this.result.buffer.length > RESULT_KEPT_BYTES_MAX) this.result = new ByteWriter(256);
    const { scratch } = this.server;
    if (scratch.buffer.length > RESULT_KEPT_BYTES_MAX) scratch.buffer = new Uint8Array(256);
  }
}

/** A larger buffer isn't kept between scripts. */
const RESULT_KEPT_BYTES_MAX = 256 * 1024;
