/** Watches a Redis server with MONITOR, and applies a node's own size checks to each command. */
import { ByteWriter } from '../../foundation/base/index.js';
import { ARGUMENTS_MAX, EncodedArguments, textOf } from '../../shard/protocol/index.js';
import { COMMANDS, isRedisCommand, scriptErrorOf, validateData } from '../../shard/kv/index.js';
import type { RedisConnection } from '../copies/redis/redis-connection.js';
import { checkName, checkScript, scriptNameOf } from './commands.js';
import { DEFAULT_LIMITS, type Concerns } from './concerns.js';

/** The server buffers whatever a monitor hasn't read, so watching ends early on a busy server. */
const COMMANDS_MAX = 100_000;
const BYTES_MAX = 256 * 1024 * 1024;
const NAME_BYTES_MAX = 64;
const [NEWLINE, QUOTE, BACKSLASH] = [10, 34, 92];
const ESCAPES: Readonly<Record<string, number>> = { n: 10, r: 13, t: 9, a: 7, b: 8 };
const BY_NAME = new Map(COMMANDS.map((command) => [command.name, command]));

/** Watches until `ended` fires, which must also close the connection. Returns the number of commands seen. */
export async function assessTraffic(
  connection: RedisConnection,
  ended: AbortSignal,
  concerns: Concerns,
): Promise<number> {
  const checker = new LineChecker(concerns);
  const parts: Buffer[] = [];
  let commands = 0;
  try {
    for (let bytes = 0; commands < COMMANDS_MAX && bytes < BYTES_MAX;) {
      let rest = await connection.bytes(BYTES_MAX);
      bytes += rest.length;
      for (let end = rest.indexOf(NEWLINE); end >= 0; end = rest.indexOf(NEWLINE), commands++) {
        checker.check(Buffer.concat([...parts.splice(0), rest.subarray(0, end)]));
        rest = rest.subarray(end + 1);
      }
      parts.push(rest);
    }
  } catch (error) {
    if (!ended.aborted) throw error;
  }
  return commands;
}

export class LineChecker {
  private readonly scripts = new Set<string>();
  private readonly encoded = new ByteWriter();
  private readonly args = new EncodedArguments();

  constructor(private readonly concerns: Concerns) {}

  /** A line looks like `+1700000000.000000 [0 lua] "SET" "key" "\x00"`. */
  check(line: Buffer): void {
    const { concerns, encoded } = this;
    const start = line.indexOf(QUOTE);
    const end = line.indexOf(QUOTE, start + 1);
    if (end < 0 || end - start > NAME_BYTES_MAX) return;
    const name = line.toString('latin1', start + 1, end).toLowerCase();
    const container = BY_NAME.get(name);
    // An unknown name isn't reported, because it may be the secret name of a renamed command.
    if (container === undefined) return isRedisCommand(name) ? checkName(name, 1, concerns) : undefined;
    const overLimit = (limit: string | undefined): void => {
      if (limit !== undefined)
        concerns.add('blocker', 'calls that exceed a limit', name.toUpperCase(), { limit });
    };
    const { count, longest, total } = encodeArguments(encoded, line, end + 1);
    if (count >= ARGUMENTS_MAX) return overLimit('command_arguments');
    const args = this.args.read(encoded.buffer, 0, encoded.length);
    const command = container.resolve(args);
    if (!command.fitsArity(args.count)) return;
    const { valueBytesMax, commandBytesMax } = DEFAULT_LIMITS;
    overLimit(concerns.limitOf(command.sizeErrorOf(args, false)));
    if (line.toString('latin1', 0, start).endsWith(' lua] ')) {
      if (scriptErrorOf(command) !== '')
        concerns.add('blocker', "calls that a script can't make", name.toUpperCase());
    } else if (longest > valueBytesMax) overLimit('value_bytes');
    else if (total > commandBytesMax) overLimit('command_bytes');
    // `validateData` leaves the largest offsets for the shard to reject.
    else if (name === 'setbit' && Number(textOf(args, 2)) >= 8 * valueBytesMax) overLimit('bit_offset');
    else overLimit(concerns.limitOf(validateData(command, args, valueBytesMax)?.text ?? ''));

    const sourceAt = /^eval(_ro)?$/.test(name) ? 1 : command.name === 'script|load' ? 2 : 0;
    if (sourceAt === 0) return;
    const source = args.bytes.subarray(args.start(sourceAt), args.end(sourceAt));
    const script = scriptNameOf(source);
    if (!this.scripts.has(script)) checkScript(source, script, concerns);
    this.scripts.add(script);
  }
}

/** Converts the quoted arguments from position `from` on to the form that `EncodedArguments` reads. */
function encodeArguments(
  w: ByteWriter,
  line: Buffer,
  from: number,
): { count: number; longest: number; total: number } {
  const sizes = { count: 0, longest: 0, total: 0 };
  w.reset();
  for (let at = line.indexOf(QUOTE, from); at >= 0; at = line.indexOf(QUOTE, at + 1)) {
    w.u32(0);
    const start = w.length;
    for (at++; at < line.length && line[at] !== QUOTE; at++) {
      const escape = line[at] === BACKSLASH ? String.fromCharCode(line[++at] ?? 0) : null;
      if (escape === 'x') {
        w.u8(parseInt(line.toString('latin1', at + 1, at + 3), 16));
        at += 2;
      } else w.u8((escape === null ? undefined : ESCAPES[escape]) ?? line[at] ?? 0);
    }
    w.putU32(start - 4, w.length - start);
    sizes.count++;
    sizes.longest = Math.max(sizes.longest, w.length - start);
    sizes.total += w.length - start;
  }
  return sizes;
}
