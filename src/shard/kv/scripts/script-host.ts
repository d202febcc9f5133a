/**
 * Implements `redis.call`: looks up the command in the registry, validates it, and runs it on the script's shard.
 *
 * A reply can determine what the script writes. The set of allowed commands and the text of every error must therefore
 * be identical on all replicas, even when an old log is replayed. Read docs/design/data.md#scripts before you change
 * either.
 */
import {
  ByteReader,
  ByteWriter,
  EMPTY_BYTES,
  MatchBudget,
  PlacementHint,
  encodeUtf8,
} from '../../../foundation/base/index.js';
import type { CreateSha1 } from '../../../foundation/ports/index.js';
import type { Permissions } from '../acl/index.js';
import { KeysApartError, type CommandContext } from '../commands/command-context.js';
import { Verdict, type Command } from '../commands/command.js';
import { GrowthEstimate } from '../commands/growth-estimate.js';
import { checkDatabase, int32At } from '../commands/keys.js';
import {
  CLUSTER_DISABLED,
  isRedisCommand,
  NO_SELECT_IN_CLUSTER,
  notServedText,
  REDIS_VERSION,
} from '../commands/redis-names.js';
import {
  beginNested,
  commandNamed,
  COMMANDS,
  findCommandIndex,
  runCommand,
  runNested,
} from '../commands/registry.js';
import { validateCommand, type CommandCaller } from '../commands/validation.js';
import {
  GROWN_VALUE_BYTES_MAX,
  hasWord,
  KvError,
  lengthOf,
  MESSAGE_BATCH_BYTES,
  PATTERN_BYTES_MAX,
  putArray,
  putBytes,
  putError,
  putErrorText,
  putInt,
  putMessage,
  putOk,
  putString,
  putText,
  readValue,
  reject,
  rejectOverLimit,
  Tag,
  textOf,
  wordAt,
  wrongArityText,
  type Arguments,
} from '../../protocol/index.js';
import { chargeLimit, NO_BUDGET } from '../../store/index.js';
import { DRAIN_OVERDRAFT_BYTES } from '../rules/shard-rules.js';
import { stepsForBytes, type RemainingWork } from '../../compute/index.js';
import type { ScriptHost, ScriptInput } from '../../lua/index.js';
import { seedOf } from '../state/request-clock.js';
import { ANY_SLOT } from '../state/used-keys.js';
import { Fact, type ScriptFacts } from './script-facts.js';
import type { ScriptTracker } from './script-tracker.js';

/** The maximum total size of the messages that a script publishes. A node must be able to queue them all. */
export const MESSAGES_BYTES_MAX = 64 * 1024 * 1024;
/**
 * How far a script may exceed the shard's memory budget. The leader only frees enough memory for the script's keys and
 * arguments, but a script may write more than that.
 */
export const OVERDRAFT_BYTES = 1024 * 1024;
/** With this much free memory, whatever a short command can store fits, so its growth needn't be estimated. */
const AMPLE_BYTES = 2 * GROWN_VALUE_BYTES_MAX;
const SHORT_COMMAND_BYTES_MAX = 16 * 1024;
/** The cost of looking up and validating the command. */
const CALL_STEPS = 100;
const ARGUMENT_STEPS = 10;
/** A larger buffer for results isn't kept for the shard's next script. */
const KEPT_RESULT_BYTES_MAX = 16 * 1024;
/** A node's first calls run in unoptimized code, at a tenth of the speed. Their slices are shorter, so that heartbeats aren't late. */
const COLD_CALLS = 10_000;
const COLD_CALL_STEPS = 2500;
const MESSAGE_HEAD_BYTES = 9;

const NOT_ALLOWED = 'ERR This Redis command is not allowed from script';
const UNKNOWN = 'ERR Unknown Redis command called from script';
const WRONG_ARITY = 'ERR Wrong number of args calling Redis command from script';
const NO_WRITES = 'ERR Write commands are not allowed from read-only scripts.';
const DENIED = 'ERR ACL failure in script:';

/**
 * Called for each command that a script is about to run, to support MONITOR. Only some replicas call it, so it must not
 * change anything that the script can see or is charged for. Returns the work that it did, in steps (work-budget.ts).
 * Those steps only make the script pause sooner to let other work run. `isReplicated` is true if the script runs from
 * the log, which means that every replica of the shard runs it.
 */
export type ScriptObserver = (
  args: Arguments,
  database: number,
  slot: number,
  isReplicated: boolean,
) => number;

/** What a node's scripts share. It differs between replicas, so it may only affect where a script pauses. */
interface NodeScripts {
  readonly observer: ScriptObserver | null;
  /** The number of commands that scripts have called, up to `COLD_CALLS`. */
  callCount: number;
}

/** Only a Sentinel listener has it, and no script comes from there. */
const SENTINEL = commandNamed('sentinel');

// These shared objects are never in use across a pause.
const estimate = new GrowthEstimate();
const matchBudget = new MatchBudget();

/** One run of a script. */
export class ShardScriptHost implements ScriptHost, CommandCaller {
  readonly scriptsEnabled = true;
  readonly result: ByteWriter;
  database: number;
  /** The batches of messages that the script has published, or null if there are none. */
  messages: ByteWriter[] | null = null;
  messageBytes = 0;
  facts: ScriptFacts | null = null;
  tracker: ScriptTracker | null = null;
  /** Whether the script has called a command that works in Redis' scripts, but not here. */
  hasCalledUnsupported = false;
  /** The number of write commands that the script has called, including the one that is running. */
  private writeCount = 0;
  /**
   * Whether the script has popped or removed an element, which is the first thing a queue worker's script does. If so,
   * its later writes may exceed the memory limit by an extra `DRAIN_OVERDRAFT_BYTES`, so that workers can still empty a
   * queue when memory is full.
   */
  private isDraining = false;
  /** The shard's charge before the script. Measured only if the entry has a ceiling. */
  private readonly firstCharge: number;
  /** The run's tick, or 0 until it needs one. */
  private tickUs = 0;
  /** The database in which the script was sent, before any SELECT. */
  private readonly firstDatabase: number;
  private inputBytes: Uint8Array;
  private readonly argumentsStart: number;
  private hint: PlacementHint | null = null;
  // The command that is running.
  isResultUsed = false;
  private command: Command | null = null;
  private args: Arguments | null = null;

  constructor(
    private readonly context: CommandContext,
    input: ScriptInput,
    private readonly isReadOnly: boolean,
    private readonly isInTransaction: boolean,
    /** Null if the script is unrestricted. */
    private readonly permissions: Permissions | null,
    readonly createSha1: CreateSha1,
    private readonly node: NodeScripts,
  ) {
    this.database = this.firstDatabase = context.state.database;
    this.firstCharge = context.entry.ceilingBytes === Infinity ? 0 : context.state.charge;
    this.inputBytes = input.bytes;
    this.argumentsStart = input.argumentsStart;
    this.result = context.lastScript?.result ?? new ByteWriter();
    context.lastScript = null;
  }

  /** Call it when the script has finished. Drops everything that may be large. */
  close(): void {
    const { context, result } = this;
    if (result.buffer.length > KEPT_RESULT_BYTES_MAX) result.buffer = EMPTY_BYTES;
    result.reset();
    this.inputBytes = EMPTY_BYTES;
    this.messages = this.hint = this.args = this.facts = this.tracker = null;
    context.lastScript = this;
  }

  /** The time of this run, in microseconds since the epoch. No other run on the shard has the same. */
  get timeUs(): number {
    const { context } = this;
    return (this.tickUs ||= context.clock.tick(context.wallMs));
  }

  /** Redis checks its memory only before a transaction, and before a script's first write. */
  get canCatchOutOfMemory(): boolean {
    return !this.isInTransaction && this.writeCount <= 1;
  }

  randomSeed(): number {
    return seedOf(this.timeUs, this.context.request.salt);
  }

  onLimit(message: string): void {
    if (this.context.state.canRollBack) rejectOverLimit(`ERR ${message}`);
  }

  /** Returns a new hint with whatever decides the script's shard, to which the caller adds the key that is elsewhere. */
  placementHint(): PlacementHint {
    return (this.hint ??= hintOf(this.inputBytes, this.argumentsStart, this.firstDatabase)).copy();
  }

  call(args: Arguments, isUsed: boolean): RemainingWork {
    const { context, result } = this;
    const { work, ownership } = context.state;
    work.charge(CALL_STEPS + ARGUMENT_STEPS * args.count);
    result.reset();
    const command = this.find(args);
    const error = command === undefined ? unknownText(args) : this.errorOf(command, args);
    if (command === undefined || error !== '') {
      this.hasCalledUnsupported ||=
        command === undefined
          ? error !== UNKNOWN
          : error === NOT_ALLOWED && !command.flags.includes('noscript');
      return putErrorText(result, error);
    }
    if (this.node.callCount < COLD_CALLS) {
      this.node.callCount++;
      work.shortenSlice(COLD_CALL_STEPS);
    }
    work.shortenSlice(
      this.node.observer?.(args, this.database, ownership.firstSlot, context.local === null) ?? 0,
    );
    this.isResultUsed = isUsed;
    this.command = command;
    this.args = args;
    return runNested(context, args.end(args.count - 1) - args.start(0), result, runScriptCommand);
  }

  isAllowed(args: Arguments): boolean | 'unknown' | 'arity' {
    const command = this.find(args);
    if (command === undefined) return 'unknown';
    return command.fitsArity(args.count) ? this.denialOf(command, args) === '' : 'arity';
  }

  get clusterVersion(): number {
    return this.context.state.clusterVersion;
  }

  /** Whether the script came through a listener for Redis Cluster clients. */
  get isClusterMode(): boolean {
    return this.facts?.numberOf(Fact.clusterMode) !== undefined;
  }

  /** Treats a command that is newer than the shard's cluster version as unknown, just as an older build would. */
  private find(args: Arguments): Command | undefined {
    const container = COMMANDS[findCommandIndex(args)];
    const { clusterVersion } = this;
    if (container === undefined || container.clusterVersion > clusterVersion) return undefined;
    if (container === SENTINEL) return undefined;
    const command = container.resolve(args);
    return command.clusterVersion > clusterVersion ? container : command;
  }

  /**
   * Returns the reason why the script isn't allowed to run the command, or '' if it is allowed.
   * @throws LimitError, KeysApartError
   */
  private errorOf(command: Command, args: Arguments): string {
    const isUnrestricted = this.permissions === null && !(this.isReadOnly && command.isWrite);
    const isValid = command.isPlain && command.fitsArity(args.count) && command.sizeErrorOf(args) === '';
    return isUnrestricted && isValid ? '' : this.findError(command, args);
  }

  private findError(command: Command, args: Arguments): string {
    const error = validateCommand(command, args, this);
    // Redis has other texts for these two errors in scripts.
    if (error?.check === 'arity') return WRONG_ARITY;
    if (error?.check === 'subcommand') return UNKNOWN;
    if (error?.check === 'size' && this.context.state.canRollBack) rejectOverLimit(error.text);
    if (error !== null) return error.text;
    if (this.isReadOnly && (command.isWrite || command.flags.includes('pubsub'))) return NO_WRITES;
    if (command.id === 0 || !this.needsOtherShards(command, args)) return '';
    throw new KeysApartError(this.otherShardsText(command, args), this.context.usedKeys.scriptLink());
  }

  contextErrorOf(command: Command): string {
    if (isClusterCommand(command) && !this.isClusterMode) return CLUSTER_DISABLED;
    return scriptErrorOf(command);
  }

  denialOf(command: Command, args: Arguments): string {
    const { permissions } = this;
    if (permissions === null) return '';
    matchBudget.reset();
    const verdict = command.check(permissions, args, matchBudget);
    this.context.state.work.charge(
      args.count * stepsForBytes(permissions.encodedText.length) + matchBudget.steps,
    );
    if (verdict === Verdict.allowed) return '';
    const reason = command.reasonOf(verdict);
    // Redis names the user, but the log has only the user's permissions.
    return reason === 'command'
      ? `${DENIED} This user has no permissions to run the '${command.name}' command`
      : `${DENIED} No permissions to access a ${reason}`;
  }

  /**
   * Whether a keyless read, such as KEYS or DBSIZE, could depend on other shards. A reply from this shard alone would
   * look complete, so a script that deletes all keys matching a pattern would succeed but miss most of them.
   */
  private needsOtherShards({ keys, flags, definition }: Command, args: Arguments): boolean {
    const { state, usedKeys } = this.context;
    if (keys.length > 0 || !flags.includes('readonly')) return false;
    const at = definition?.patternAt?.(args) ?? 0;
    // The command itself rejects a pattern this long. Scanning the pattern here could block the node for a second.
    if (at !== 0 && lengthOf(args, at) > PATTERN_BYTES_MAX) return false;
    const pattern = at === 0 ? EVERY_KEY : args.bytes.subarray(args.start(at), args.end(at));
    const { placements } = state;
    const wildcard = pattern.findIndex((byte) => WILDCARDS.includes(byte));
    if (wildcard < 0) {
      usedKeys.add(placements, this.database, pattern, 0, pattern.length);
      return !state.ownsSlot(placements.slotOf(this.database, pattern));
    }
    const prefix = pattern.subarray(0, wildcard);
    usedKeys.addPrefix(placements, this.database, prefix);
    return !state.ownsAllSlots && !state.ownsSlot(placements.slotOfPrefix(this.database, prefix) ?? ANY_SLOT);
  }

  private otherShardsText({ name, definition }: Command, args: Arguments): string {
    const at = definition?.patternAt?.(args) ?? 0;
    const hint = this.placementHint().withoutTags();
    if (at === 0) hint.addDatabase(this.database);
    else hint.add(this.database, args.bytes, args.start(at), args.end(at));
    return (
      `ERR '${name}' in a script would miss the keys of other shards. Call it outside the script, or with a pattern that ` +
      `only matches keys of the script's shard. ${hint.text()}`
    );
  }

  /** Runs the command that `call` has validated. */
  run(c: CommandContext): RemainingWork {
    const command = this.command as Command;
    const args = this.args as Arguments;
    if (command.id === 0) return NODE_COMMANDS.get(command.name)?.(c, args, this);
    const modeError = command.definition?.clusterModeError?.(args) ?? '';
    if (modeError !== '' && this.isClusterMode) return putErrorText(c.out, modeError);
    this.tracker?.onCommand(command, args);
    if (command.isWrite) this.writeCount++;
    this.isDraining ||= c.state.isDraining;
    if (this.exceedsMemory(command, args)) return putError(c.out, c.lackOfMemory().error);
    // A script may store a little before it takes its first element, so its final check comes when it ends.
    if (command.isWrite && this.hasOutgrownCeiling(DRAIN_OVERDRAFT_BYTES))
      return putError(c.out, KvError.lowMemory);
    beginNested(c, this.database, command.isWrite);
    c.state.isDraining = this.isDraining;
    return runCommand(c, command, args);
  }

  /** Whether the script has added more than `allowedBytes` to a shard that must not grow, and drains no queue. */
  hasOutgrownCeiling(allowedBytes: number): boolean {
    const { context } = this;
    if (!context.isAboveCeiling(0) || this.isDraining || context.state.isDraining) return false;
    return context.state.charge - this.firstCharge > allowedBytes;
  }

  /**
   * Whether the command must be rejected for lack of memory. As in Redis, this applies only to commands that need more
   * memory.
   */
  private exceedsMemory(command: Command, args: Arguments): boolean {
    if (!command.isWrite || this.context.part.ignoresLimits) return false;
    const { budget, charge } = this.context.state;
    const limit = Math.min(chargeLimit(NO_BUDGET), (budget.bytesMax || Infinity) + OVERDRAFT_BYTES);
    if (limit - charge >= AMPLE_BYTES && args.end(args.count - 1) <= SHORT_COMMAND_BYTES_MAX) return false;
    estimate.reset().add(command, args, this.database, null);
    return (
      estimate.items > 0 && charge + estimate.bytes > limit + (this.isDraining ? DRAIN_OVERDRAFT_BYTES : 0)
    );
  }
}

function runScriptCommand(c: CommandContext): RemainingWork {
  return (c.request.script as ShardScriptHost).run(c);
}

/**
 * A script runs in the shard of its non-empty keys. If it has no keys, a placement can attract it by its database or by
 * its first argument. If all of its keys are empty, only its database can.
 */
function hintOf(bytes: Uint8Array, argumentsStart: number, database: number): PlacementHint {
  const reader = new ByteReader(bytes, argumentsStart);
  const [keyCount, argumentCount] = [reader.u32(), reader.u32()];
  const hint = new PlacementHint();
  if (keyCount === 0 && argumentCount > 0)
    return hint.add(database, bytes, readValue(reader), reader.position).withoutTags();
  let hasKey = false;
  for (let left = keyCount; left > 0; left--) {
    const start = readValue(reader);
    if (start === reader.position) continue;
    hint.add(database, bytes, start, reader.position);
    hasKey = true;
  }
  return hasKey ? hint : hint.addDatabase(database);
}

function unknownText(args: Arguments): string {
  const name = textOf(args, 0).toLowerCase();
  return isRedisCommand(name) && name !== SENTINEL.name ? notServedText(name) : UNKNOWN;
}

/** The special characters in a pattern: `*`, `?`, `[` and the backslash. */
const WILDCARDS: readonly number[] = [0x2a, 0x3f, 0x5b, 0x5c];
const EVERY_KEY = Uint8Array.of(0x2a);

// The commands that a script may call even though they don't belong to a shard. They return the same result on every
// replica.

type NodeCommand = (c: CommandContext, args: Arguments, host: ShardScriptHost) => void;

const echo: NodeCommand = ({ out }, args) => putBytes(out, args.bytes, args.start(1), args.end(1));

const ping: NodeCommand = (c, args, host) => {
  if (args.count > 2) reject(wrongArityText('ping'));
  if (args.count === 2) echo(c, args, host);
  else putText(c.out, 'PONG');
};

const time: NodeCommand = ({ out }, _args, { timeUs }) => {
  putArray(out, 2);
  putString(out, String(Math.floor(timeUs / 1e6)));
  putString(out, String(timeUs % 1e6));
};

const select: NodeCommand = ({ out }, args, host) => {
  const database = int32At(args, 1);
  if (database !== 0 && host.isClusterMode) reject(NO_SELECT_IN_CLUSTER);
  host.database = checkDatabase(database);
  putOk(out);
};

const keySlot: NodeCommand = ({ out, state }, args, { database }) => {
  state.work.charge(stepsForBytes(lengthOf(args, 2)));
  putInt(out, state.placements.slotOf(database, args.bytes, args.start(2), args.end(2)));
};

function isClusterCommand({ id, name, flags }: Command): boolean {
  return id === 0 && /^(cluster\||readonly$|readwrite$|asking$)/.test(name) && !flags.includes('noscript');
}

/** The part of INFO that is the same on every replica. */
function infoSections(isClusterMode: boolean): readonly (readonly [name: string, text: string])[] {
  const mode = isClusterMode ? 'cluster' : 'standalone';
  return [
    ['server', `# Server\r\nredis_version:${REDIS_VERSION}\r\nredis_mode:${mode}\r\narch_bits:64\r\n`],
    ['replication', '# Replication\r\nrole:master\r\n'],
    ['cluster', `# Cluster\r\ncluster_enabled:${Number(isClusterMode)}\r\n`],
  ];
}

const ALL_SECTIONS = ['all', 'everything', 'default'];
const SECTION_WORDS = [...ALL_SECTIONS, ...infoSections(false).map(([name]) => name)];
/** This is an error, because an empty reply would look like an answer. */
const OTHER_SECTION =
  'ERR in a script, INFO has only the sections server, replication and cluster, because the others differ between nodes. ' +
  'Send INFO outside the script';

const info: NodeCommand = ({ out }, args, host) => {
  for (let at = 1; at < args.count; at++)
    if (wordAt(args, at, SECTION_WORDS) === undefined) reject(OTHER_SECTION);
  const wantsAll = args.count === 1 || hasWord(args, 1, ALL_SECTIONS);
  const sections = infoSections(host.isClusterMode).filter(([name]) => wantsAll || hasWord(args, 1, [name]));
  const text = encodeUtf8(sections.map(([, fields]) => fields).join('\r\n'));
  out.u8(Tag.verbatim);
  out.u16(text.length);
  out.bytes(text);
};

/**
 * Only records the message, which the shard's leader sends after the request has succeeded. The number of receivers isn't
 * known yet, so the command returns the number of subscribers that came with the request.
 */
function publisher(toShardChannel: boolean): NodeCommand {
  return ({ out, state }, args, host) => {
    const length = lengthOf(args, 1) + lengthOf(args, 2);
    if (host.messageBytes + length > MESSAGES_BYTES_MAX)
      rejectOverLimit(`ERR a script may publish at most ${MESSAGES_BYTES_MAX} bytes`);
    state.work.retain(2 * (MESSAGE_HEAD_BYTES + length));
    host.messageBytes += MESSAGE_HEAD_BYTES + length;
    let batch = host.messages?.at(-1);
    if (batch === undefined || batch.length >= MESSAGE_BATCH_BYTES)
      (host.messages ??= []).push((batch = new ByteWriter(64)));
    putMessage(batch, toShardChannel, args);
    const facts = host.isResultUsed ? host.facts : null;
    putInt(out, facts?.subscribersOf(args.bytes.subarray(args.start(1), args.end(1)), toShardChannel) ?? 0);
  };
}

const NODE_COMMANDS: ReadonlyMap<string, NodeCommand> = new Map(
  Object.entries({
    echo,
    ping,
    time,
    select,
    info,
    'cluster|keyslot': keySlot,
    publish: publisher(false),
    spublish: publisher(true),
  }),
);

/** Why no script may call the command, or '' if one may. */
export function scriptErrorOf({ id, name, subcommands, flags, isWrite, keys }: Command): string {
  if (id === 0 && !NODE_COMMANDS.has(name))
    return subcommands.some((each) => each.id !== 0) ? UNKNOWN : NOT_ALLOWED;
  // Redis allows FLUSHALL and SWAPDB, but here they would reach only one shard.
  return flags.includes('noscript') || (isWrite && keys.length === 0) ? NOT_ALLOWED : '';
}
