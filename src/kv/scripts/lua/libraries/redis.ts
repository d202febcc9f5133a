/** The `redis` library of Redis 7.0, and the conversion of a script's arguments and result. */
import { ByteWriter } from '../../../../base/index.js';
import type { Sha1 } from '../../../../ports/index.js';
import type { Arguments } from '../../../encoding/arguments.js';
import type { Pausable, WorkBudget } from '../../../work-budget.js';
import type { ScriptHost } from '../host.js';
import {
  chargeScan,
  finishJob,
  PIECE_BYTES,
  runBatch,
  runJob,
  type FunctionJob,
  type Job,
} from '../codecs/job.js';
import { RespReader, tableWith } from '../codecs/resp-reader.js';
import { RespType } from '../codecs/resp-types.js';
import {
  doubleToString,
  isLineBreak,
  RespWriter,
  trimLineBreaksAtEnd,
  truncateError,
} from '../codecs/resp-writer.js';
import { numberToString, stringToNumber } from '../numbers.js';
import { allocateString, writeString } from '../strings.js';
import type { LuaTable } from '../table.js';
import { LuaError, NO_RESULTS, type LuaValue, type Results, type Runtime, type Task } from '../values.js';
import { defineLibrary } from '../library.js';

export { readArguments } from '../codecs/resp-reader.js';
export { writeErrorReply } from '../codecs/resp-writer.js';

/** The maximum total size of one command's arguments. */
export const COMMAND_BYTES_MAX = 64 * 1024 * 1024;
/** Larger buffers aren't kept for the next command. */
const KEPT_BYTES_MAX = 256 * 1024;
const CALL_STEPS = 8;
const ARGUMENT_STEPS = 2;
const SHA1_STEPS = 100;
const SHA1_BLOCK_STEPS = 50;
const SHA1_BLOCK_BYTES = 64;
const SHA1_HEX_BYTES = 40;
const LOG_WARNING = 3;
const REPL_ALL = 3;

/** The library's state during one run. */
export class RedisSession {
  /** Set by the engine before the script starts. */
  host: ScriptHost | null = null;
  version: 2 | 3 = 2;
}

/**
 * Appends the script's return value in RESP3.
 * @throws LuaError if the reply is too large. Nothing is appended then.
 */
export function writeReply(runtime: Runtime, value: LuaValue, out: ByteWriter): Pausable<void> {
  const { budget } = runtime;
  return finishJob(
    new RespWriter(value, runtime.state(RedisSession).version, out, budget, runtime.host),
    budget,
  );
}

/** The bytes of a command and of its reply. */
class CommandBuffers implements Arguments {
  readonly command = new ByteWriter(1024);
  readonly reply = new ByteWriter(1024);
  readonly reader = new RespReader();
  readonly ends: number[] = [];
  count = 0;

  get bytes(): Uint8Array {
    return this.command.buffer;
  }

  start(index: number): number {
    return index === 0 ? 0 : this.end(index - 1);
  }

  end(index: number): number {
    // Clamp the index. The rest of `ends` is left over from earlier commands, and may differ between replicas.
    return this.ends[Math.min(index, this.count - 1)] as number;
  }
}

/**
 * Buffers that the next command can reuse. A command owns its buffers until it is done, so scripts that are paused at
 * the same time never share them.
 */
let spareBuffers: CommandBuffers | null = null;

/** One command: it encodes the arguments, has the `ScriptHost` run the command, and converts the reply. */
class Command implements Job {
  /** The host's unfinished work. It has to finish before the next `advance`. */
  hostWork: Pausable<void> | null = null;
  private readonly buffers = spareBuffers ?? new CommandBuffers();
  private readonly session: RedisSession;
  private isSent = false;
  /** How much of the current argument has been written. */
  private offset = 0;
  /** Set if the arguments were rejected. */
  private problem: string | null = null;

  constructor(
    private readonly runtime: Runtime,
    private readonly args: LuaValue[],
    private readonly raisesErrors: boolean,
  ) {
    spareBuffers = null;
    this.session = runtime.state(RedisSession);
    this.buffers.command.reset();
    this.buffers.reply.reset();
    this.buffers.count = 0;
    if (args.length === 0) this.problem = 'Please specify at least one argument for this redis lib call';
  }

  /** Returns true at the end of a phase: when the arguments are encoded, and again when the reply is converted. */
  advance(): boolean {
    if (this.problem !== null) return true;
    return this.isSent ? this.buffers.reader.advance(this.runtime) : this.encodePiece();
  }

  send(): void {
    const { buffers, session } = this;
    this.isSent = true;
    if (this.problem === null)
      this.hostWork = (session.host as ScriptHost).call(buffers, session.version, buffers.reply);
  }

  beginReply(): void {
    this.buffers.reader.begin(this.buffers.reply.buffer);
  }

  results(): LuaValue {
    const { buffers, problem } = this;
    const isError = problem !== null || buffers.reply.buffer[0] === RespType.error;
    const reply = buffers.reader.take();
    this.release();
    const value = problem === null ? reply : errorTable(this.runtime, problem);
    if (isError && this.raisesErrors) throw new LuaError(value);
    return value;
  }

  isAllowed(): boolean {
    if (this.problem !== null) fail(this.runtime, this.problem);
    const isAllowed = (this.session.host as ScriptHost).isAllowed(this.buffers);
    this.release();
    return isAllowed ?? fail(this.runtime, 'Invalid command passed to redis.acl_check_cmd()');
  }

  private release(): void {
    const { command, reply } = this.buffers;
    if (Math.max(command.buffer.length, reply.buffer.length) <= KEPT_BYTES_MAX) spareBuffers = this.buffers;
  }

  private encodePiece(): boolean {
    const { args, buffers, offset } = this;
    const { budget } = this.runtime;
    const value = args[buffers.count];
    const text = typeof value === 'number' ? doubleToString(value, budget) : value;
    if (typeof text !== 'string')
      this.problem = 'Lua redis lib command arguments must be strings or integers';
    else if (offset === 0) this.reserve(text.length);
    if (typeof text !== 'string' || this.problem !== null) return true;
    const end = Math.min(text.length, offset + PIECE_BYTES);
    chargeScan(budget, end - offset);
    writeString(buffers.command, text, offset, end);
    this.offset = end < text.length ? end : 0;
    if (this.offset === 0) buffers.ends[buffers.count++] = buffers.command.length;
    return buffers.count === args.length;
  }

  private reserve(bytes: number): void {
    const { budget } = this.runtime;
    const total = this.buffers.command.length + bytes;
    budget.charge(ARGUMENT_STEPS);
    if (total > COMMAND_BYTES_MAX) {
      this.problem = `the command's arguments are larger than the limit of ${COMMAND_BYTES_MAX} bytes`;
      this.runtime.host.onLimit(this.problem);
      return;
    }
    // The buffer grows by doubling.
    if (total > KEPT_BYTES_MAX) budget.allocate(2 * Math.min(bytes, total - KEPT_BYTES_MAX));
    this.buffers.command.reserve(bytes);
  }
}

function callCommand(runtime: Runtime, args: LuaValue[], raisesErrors: boolean): Results | Task {
  const { budget } = runtime;
  budget.charge(CALL_STEPS);
  const command = new Command(runtime, args, raisesErrors);
  if (!runBatch(command, budget)) return finishEncoding(command, budget);
  command.send();
  if (command.hostWork !== null) return finishHostWork(command, budget);
  command.beginReply();
  return runJob(command, budget);
}

function* finishEncoding(command: Command, budget: WorkBudget): Task {
  yield* finishJob(command, budget);
  command.send();
  return yield* finishHostWork(command, budget);
}

function* finishHostWork(command: Command, budget: WorkBudget): Task {
  if (command.hostWork !== null) yield* command.hostWork;
  command.beginReply();
  yield* finishJob(command, budget);
  return command.results();
}

function* checkPermission(runtime: Runtime, args: LuaValue[]): Task {
  runtime.budget.charge(4 * CALL_STEPS);
  const command = new Command(runtime, args, true);
  yield* finishJob(command, runtime.budget);
  return command.isAllowed();
}

/** A scratch buffer. Its contents aren't kept between calls of `advance`. */
const sha1Piece = new ByteWriter(PIECE_BYTES);

class Sha1Job implements FunctionJob {
  private at = 0;

  constructor(
    private readonly sha1: Sha1,
    private readonly text: string,
    private readonly budget: WorkBudget,
  ) {}

  advance(): boolean {
    const end = Math.min(this.text.length, this.at + PIECE_BYTES);
    this.budget.charge(SHA1_BLOCK_STEPS * Math.ceil((end - this.at) / SHA1_BLOCK_BYTES));
    sha1Piece.reset();
    writeString(sha1Piece, this.text, this.at, end);
    this.at = end;
    this.sha1.update(sha1Piece.view());
    return end === this.text.length;
  }

  results(): string {
    return this.sha1.digest('hex');
  }
}

function sha1hex(runtime: Runtime, args: LuaValue[]): Results | Task {
  if (args.length !== 1) fail(runtime, 'wrong number of arguments');
  const { budget } = runtime;
  const value = typeof args[0] === 'number' ? numberToString(args[0], budget) : args[0];
  budget.charge(SHA1_STEPS);
  allocateString(budget, SHA1_HEX_BYTES);
  const sha1 = (runtime.state(RedisSession).host as ScriptHost).createSha1();
  return runJob(new Sha1Job(sha1, typeof value === 'string' ? value : '', budget), budget);
}

/** The first word of the message is the error code. A message of one word gets the code `ERR`. */
function errorReply(runtime: Runtime, args: LuaValue[]): LuaTable {
  const [text] = args;
  if (args.length !== 1 || typeof text !== 'string') return wrongArguments(runtime);
  const message = truncateError(text.startsWith('-') ? text.slice(1) : text);
  chargeScan(runtime.budget, message.length);
  allocateString(runtime.budget, message.length);
  runtime.budget.charge(CALL_STEPS);
  const codeEnd = message.indexOf(' ');
  let start = codeEnd + 1;
  while (start < message.length && isLineBreak(message.charCodeAt(start))) start++;
  const code = codeEnd < 0 ? 'ERR' : message.slice(0, codeEnd);
  return tableWith(runtime, 'err', `${code} ${trimLineBreaksAtEnd(message.slice(start))}`);
}

function statusReply(runtime: Runtime, args: LuaValue[]): LuaTable {
  if (args.length !== 1 || typeof args[0] !== 'string') return wrongArguments(runtime);
  return tableWith(runtime, 'ok', args[0]);
}

function setResp(runtime: Runtime, args: LuaValue[]): Results {
  if (args.length !== 1) fail(runtime, 'redis.setresp() requires one argument.');
  const version = toInteger(runtime, args[0]);
  if (version !== 2 && version !== 3) fail(runtime, 'RESP version must be 2 or 3.');
  runtime.state(RedisSession).version = version;
  return NO_RESULTS;
}

/** Only validates its argument, because every write is always replicated. */
function setRepl(runtime: Runtime, args: LuaValue[]): Results {
  // The argument count in this message is wrong, but matches Redis.
  if (args.length !== 1) fail(runtime, 'redis.set_repl() requires two arguments.');
  const flags = toInteger(runtime, args[0]) ?? 0;
  if (!(flags >= 0 && flags <= REPL_ALL))
    fail(runtime, 'Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.');
  return NO_RESULTS;
}

/** Only validates its arguments. If it logged the message, every replica would log it, and again on every replay. */
function log(runtime: Runtime, args: LuaValue[]): Results {
  if (args.length < 2) fail(runtime, 'redis.log() requires two arguments or more.');
  const level = toInteger(runtime, args[0]) ?? fail(runtime, 'First argument must be a number (log level).');
  if (!(level >= 0 && level <= LOG_WARNING)) fail(runtime, 'Invalid debug level.');
  return NO_RESULTS;
}

function toInteger(runtime: Runtime, value: LuaValue): number | undefined {
  const number = typeof value === 'string' ? stringToNumber(value, runtime.budget) : value;
  return typeof number === 'number' ? Math.trunc(number) : undefined;
}

function errorTable(runtime: Runtime, message: string): LuaTable {
  allocateString(runtime.budget, message.length);
  return tableWith(runtime, 'err', `ERR ${message}`);
}

function wrongArguments(runtime: Runtime): LuaTable {
  return errorTable(runtime, 'wrong number or type of arguments');
}

function fail(runtime: Runtime, message: string): never {
  throw new LuaError(errorTable(runtime, message));
}

export const REDIS_LIBRARY = defineLibrary({
  call: (runtime, args) => callCommand(runtime, args, true),
  pcall: (runtime, args) => callCommand(runtime, args, false),
  acl_check_cmd: checkPermission,
  error_reply: errorReply,
  status_reply: statusReply,
  sha1hex,
  setresp: setResp,
  set_repl: setRepl,
  log,
  replicate_commands: () => true,
  // There is no debugger. Redis returns the same outside of a debugging session.
  breakpoint: () => false,
  debug: () => NO_RESULTS,
  LOG_DEBUG: 0,
  LOG_VERBOSE: 1,
  LOG_NOTICE: 2,
  LOG_WARNING,
  REPL_NONE: 0,
  REPL_AOF: 1,
  ['REPL_SLAVE']: 2, // Redis' older name for REPL_REPLICA.
  REPL_REPLICA: 2,
  REPL_ALL,
  REDIS_VERSION: '7.0.15',
  REDIS_VERSION_NUM: 0x07000f,
});
