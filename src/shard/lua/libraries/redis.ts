/** The `redis` library, and the conversion of a script's arguments and result. */
import { ByteWriter } from '../../../foundation/base/index.js';
import type { Sha1 } from '../../../foundation/ports/index.js';
import { INT64_TEXT_BYTES_MAX, printInteger, Tag, type Arguments } from '../../protocol/index.js';
import type { Pausable, RemainingWork, WorkBudget } from '../../compute/index.js';
import type { ScriptHost } from '../host.js';
import { chargeScan, finishJob, PIECE_BYTES, runJob, type FunctionJob } from '../codecs/job.js';
import { ResultReader, tableWith } from '../codecs/result-reader.js';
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
import {
  LuaError,
  NativeFunction,
  NO_RESULTS,
  type LuaValue,
  type NativeBody,
  type Results,
  type Runtime,
  type Shortcut,
  type Task,
} from '../values.js';
import { defineLibrary } from '../library.js';
import { machineOf } from '../vm/machine.js';

export { readArguments } from '../codecs/result-reader.js';
export { writeErrorReply } from '../codecs/resp-writer.js';

/** The maximum total size of one command's arguments. */
export const COMMAND_BYTES_MAX = 64 * 1024 * 1024;
const COMMAND_TOO_LARGE = `the command's arguments are larger than the limit of ${COMMAND_BYTES_MAX} bytes`;
/** A command within these limits is encoded without a pause. */
const SHORT_COMMAND_BYTES_MAX = 16 * 1024;
const SHORT_COMMAND_ARGUMENTS_MAX = 256;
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
  readonly reader: ResultReader;

  constructor(runtime: Runtime) {
    this.reader = new ResultReader(runtime);
  }
}

/**
 * Appends the script's return value in RESP3.
 * @throws LuaError if the reply is too large. Nothing is appended then.
 */
export function writeReply(runtime: Runtime, value: LuaValue, out: ByteWriter): Pausable<void> {
  const { budget } = runtime;
  return finishJob(
    new RespWriter(value, runtime.state(RedisSession).reader.version, out, budget, runtime.host),
    budget,
  );
}

const digits = new Uint8Array(INT64_TEXT_BYTES_MAX);

/** As in Redis, an argument loses the sign of zero. */
function numberToArgument(number: number, budget: WorkBudget): string {
  return doubleToString(number === 0 ? 0 : number, budget);
}

/** A command's arguments as bytes. */
class CommandBytes implements Arguments {
  /**
   * An instance that the next command can reuse. A command owns its instance until it is done, so scripts that are paused
   * at the same time never share one.
   */
  private static spare: CommandBytes | null = null;
  count = 0;
  private readonly out = new ByteWriter(SHORT_COMMAND_BYTES_MAX);
  bytes = this.out.buffer;
  private readonly ends: number[] = [];

  static take(): CommandBytes {
    const command = CommandBytes.spare ?? new CommandBytes();
    CommandBytes.spare = null;
    return command;
  }

  release(): void {
    if (this.out.buffer.length <= KEPT_BYTES_MAX) CommandBytes.spare = this;
  }

  start(index: number): number {
    return index === 0 ? 0 : this.end(index - 1);
  }

  end(index: number): number {
    // Clamp the index. The rest of `ends` is left over from earlier commands, and may differ between replicas.
    return this.ends[index < this.count ? index : this.count - 1] as number;
  }

  /** Encodes `values[start, end)`. Returns false if they are invalid, or too long to encode without a pause. */
  encodeShort(values: readonly LuaValue[], start: number, end: number, budget: WorkBudget): boolean {
    if (start === end || end - start > SHORT_COMMAND_ARGUMENTS_MAX) return false;
    const { ends, bytes } = this;
    let length = 0;
    let count = 0;
    for (; start + count < end; count++) {
      const value = values[start + count];
      if (Number.isSafeInteger(value) && value !== 0 && length + digits.length <= SHORT_COMMAND_BYTES_MAX) {
        for (let i = printInteger(value as number, digits); i < digits.length; i++)
          bytes[length++] = digits[i] as number;
        ends[count] = length;
        continue;
      }
      const text = typeof value === 'number' ? numberToArgument(value, budget) : value;
      if (typeof text !== 'string' || length + text.length > SHORT_COMMAND_BYTES_MAX) break;
      for (let i = 0, n = text.length; i < n; i++) bytes[(length + i) | 0] = text.charCodeAt(i);
      ends[count] = length += text.length;
    }
    this.count = count;
    budget.charge(ARGUMENT_STEPS * count);
    chargeScan(budget, length);
    return start + count === end;
  }

  /** Encodes any arguments. Returns why they were rejected, or null. */
  *encode({ budget, host }: Runtime, values: readonly LuaValue[]): Pausable<string | null> {
    if (values.length === 0) return 'Please specify at least one argument for this redis lib call';
    const texts: string[] = [];
    let totalBytes = 0;
    for (const value of values) {
      const text = typeof value === 'number' ? numberToArgument(value, budget) : value;
      if (typeof text !== 'string') return 'Lua redis lib command arguments must be strings or integers';
      texts.push(text);
      totalBytes += text.length;
      budget.charge(ARGUMENT_STEPS);
      if (totalBytes > COMMAND_BYTES_MAX) {
        host.onLimit(COMMAND_TOO_LARGE);
        return COMMAND_TOO_LARGE;
      }
      if (budget.shouldPause) yield;
    }
    // One allocation of the final size. A buffer that grew in steps would hold several times as much.
    if (totalBytes > KEPT_BYTES_MAX) budget.allocate(totalBytes);
    const { out } = this;
    this.count = out.length = 0;
    out.reserve(totalBytes);
    this.bytes = out.buffer;
    for (const text of texts) {
      for (let at = 0; at < text.length; at += PIECE_BYTES) {
        const end = Math.min(text.length, at + PIECE_BYTES);
        chargeScan(budget, end - at);
        writeString(out, text, at, end);
        if (budget.shouldPause) yield;
      }
      this.ends[this.count++] = out.length;
    }
    return null;
  }
}

/** Returns `redis.call` or `redis.pcall`. */
function commandCaller(name: string, raisesErrors: boolean): NativeFunction {
  const callShort: Shortcut = (runtime, values, start, end, isUsed) => {
    const { budget } = runtime;
    const command = CommandBytes.take();
    budget.charge(CALL_STEPS);
    if (!command.encodeShort(values, start, end, budget)) {
      command.release();
      return null;
    }
    const session = runtime.state(RedisSession);
    const rest = (session.host as ScriptHost).call(command, isUsed);
    if (rest !== undefined) return finishCall(runtime, command, rest);
    command.release();
    const { reader } = session;
    if (!isUsed && (session.host as ScriptHost).result.buffer[0] !== Tag.error) return undefined;
    beginResult(session);
    return reader.advance() ? reader.results() : (runJob(reader, budget) as LuaValue | Task);
  };

  function* callLong(runtime: Runtime, args: LuaValue[]): Task {
    const command = CommandBytes.take();
    const problem = yield* command.encode(runtime, args);
    if (problem === null)
      return yield* finishCall(
        runtime,
        command,
        (runtime.state(RedisSession).host as ScriptHost).call(
          command,
          machineOf(runtime).thread.frame?.resultCount !== 0,
        ),
      );
    command.release();
    return raisesErrors ? fail(runtime, problem) : errorTable(runtime, problem);
  }

  function* finishCall(runtime: Runtime, command: CommandBytes, rest: RemainingWork): Task {
    if (rest !== undefined) yield* rest;
    command.release();
    const session = runtime.state(RedisSession);
    beginResult(session);
    yield* finishJob(session.reader, runtime.budget);
    return session.reader.results();
  }

  /** @throws LuaError */
  function beginResult({ host, reader }: RedisSession): void {
    const { result } = host as ScriptHost;
    reader.begin(result);
    if (!raisesErrors || result.buffer[0] !== Tag.error) return;
    reader.advance();
    throw new LuaError(reader.results());
  }

  const body: NativeBody = (runtime, args) => {
    const result = callShort(runtime, args, 0, args.length, true);
    return result === null ? callLong(runtime, args) : result;
  };
  return new NativeFunction(name, body).withShortcut(callShort);
}

function* checkPermission(runtime: Runtime, args: LuaValue[]): Task {
  runtime.budget.charge(4 * CALL_STEPS);
  const command = CommandBytes.take();
  const problem = yield* command.encode(runtime, args);
  command.release();
  if (problem !== null) fail(runtime, problem);
  const verdict = (runtime.state(RedisSession).host as ScriptHost).isAllowed(command);
  if (verdict === 'unknown') fail(runtime, 'Invalid command passed to redis.acl_check_cmd()');
  return verdict === 'arity' ? fail(runtime, 'Wrong number of args for redis.acl_check_cmd()') : verdict;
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
  runtime.state(RedisSession).reader.version = version;
  return NO_RESULTS;
}

/** Only validates its argument, because every write is always replicated. */
function setRepl(runtime: Runtime, args: LuaValue[]): Results {
  if (args.length !== 1) fail(runtime, 'redis.set_repl() requires one argument.');
  const flags = toInteger(runtime, args[0]) ?? 0;
  if (!(flags >= 0 && flags <= REPL_ALL))
    fail(runtime, 'Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.');
  return NO_RESULTS;
}

/** Only validates its arguments. If it logged the message, every replica would log it, and again on every replay. */
function log(runtime: Runtime, args: LuaValue[]): Results {
  if (args.length < 2) fail(runtime, 'redis.log() requires two arguments or more.');
  const level = toInteger(runtime, args[0]) ?? fail(runtime, 'First argument must be a number (log level).');
  if (!(level >= 0 && level <= LOG_WARNING)) fail(runtime, 'Invalid log level.');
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

export function fail(runtime: Runtime, message: string): never {
  throw new LuaError(errorTable(runtime, message));
}

export const REDIS_LIBRARY = defineLibrary({
  call: commandCaller('call', true),
  pcall: commandCaller('pcall', false),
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
  REDIS_VERSION: '8.6.2',
  REDIS_VERSION_NUM: 0x080602,
});
