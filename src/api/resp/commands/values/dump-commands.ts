/** DUMP and RESTORE: a value with its type and a checksum, in the form of Redis' own files. */
import { beginSet, ExpiryKind, Op, putKey, putValue, SetFlag } from '../../../../kv/index.js';
import { EXPIRY_MS_MAX } from '../../../../gateway/index.js';
import { checkKey, isWord, NOT_AN_INTEGER, SYNTAX_ERROR } from '../../dispatch/arguments.js';
import type { CommandContext } from '../../dispatch/command-context.js';
import type { CommandSpec } from '../../dispatch/command-spec.js';
import { runKeyCommand, submitForKey } from '../../dispatch/shard-submission.js';
import { readDumpPayload } from '../../protocol/dump-payload.js';
import { invalidExpireText } from '../../protocol/error-table.js';
import { parseInteger } from '../../protocol/integers.js';
import { Shape } from '../../protocol/result-encoder.js';

const FREQUENCY_MAX = 255;

/** The options behind the payload. */
interface Options {
  replace: boolean;
  isAbsolute: boolean;
}

/** Replies with an error and returns null when an option is not valid. IDLETIME and FREQ are checked, and have no effect. */
function optionsOf(c: CommandContext): Options | null {
  const { args } = c;
  const options = { replace: false, isAbsolute: false };
  let statistic = '';
  for (let i = 4; i < args.count; i++) {
    const name = isWord(args, i, 'idletime') ? 'IDLETIME' : isWord(args, i, 'freq') ? 'FREQ' : '';
    if (isWord(args, i, 'replace')) options.replace = true;
    else if (isWord(args, i, 'absttl')) options.isAbsolute = true;
    else if (name === '' || i + 1 >= args.count || (statistic !== '' && statistic !== name)) {
      return refuse(c, SYNTAX_ERROR);
    } else {
      statistic = name;
      i++;
      const value = parseInteger(args.bytes, args.start(i), args.end(i));
      if (Number.isNaN(value)) return refuse(c, NOT_AN_INTEGER);
      if (name === 'IDLETIME' && value < 0) return refuse(c, 'ERR Invalid IDLETIME value, must be >= 0');
      if (name === 'FREQ' && (value < 0 || value > FREQUENCY_MAX)) {
        return refuse(c, `ERR Invalid FREQ value, must be >= 0 and <= ${FREQUENCY_MAX}`);
      }
    }
  }
  return options;
}

function refuse(c: CommandContext, text: string): null {
  c.replyError(text);
  return null;
}

/** The arguments are key, time to live (0: none) and payload. */
function runRestore(c: CommandContext): void {
  if (!checkKey(c, 1)) return;
  const { args, server } = c;
  const options = optionsOf(c);
  if (options === null) return;
  const timeMs = parseInteger(args.bytes, args.start(2), args.end(2));
  if (Number.isNaN(timeMs)) return c.replyError(NOT_AN_INTEGER);
  if (timeMs < 0) return c.replyError('ERR Invalid TTL value, must be >= 0');
  if (timeMs > EXPIRY_MS_MAX) return c.replyError(invalidExpireText('restore'));
  const value = readDumpPayload(args.bytes, args.start(3), args.end(3), server.valueBytesMax);
  if (typeof value === 'string') return c.replyError(value);
  const expiryKind = options.isAbsolute ? ExpiryKind.absolute : ExpiryKind.relative;
  const flags = options.replace ? 0 : SetFlag.ifAbsent;
  beginSet(server.scratch, flags, timeMs === 0 ? ExpiryKind.none : expiryKind, timeMs);
  putKey(server.scratch, args.bytes, args.start(1), args.end(1));
  putValue(server.scratch, value);
  submitForKey(c);
}

const GENERIC = {
  keys: [1, 1, 1],
  group: 'generic',
  since: '2.6.0',
  complexity: 'O(N) for a value of N bytes',
} as const;

export const DUMP_COMMANDS: readonly CommandSpec[] = [
  {
    ...GENERIC,
    name: 'dump',
    arity: 2,
    flags: ['readonly'],
    summary: 'Get a value in the form that RESTORE takes',
    shape: Shape.dump,
    cache: 'get',
    returnsValues: true,
    run: (c) => runKeyCommand(c, Op.get),
  },
  {
    ...GENERIC,
    name: 'restore',
    arity: -4,
    flags: ['write', 'denyoom'],
    summary: 'Set a key to the value of a DUMP',
    shape: Shape.restored,
    cache: 'put',
    run: runRestore,
  },
];
