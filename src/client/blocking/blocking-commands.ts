/**
 * Recognizes the commands that block. They don't go through the dispatcher, so the client has to know them before it
 * sends anything (docs/design/clients.md#blocking-calls). A test compares this file with the server's registry.
 */
import { copyBytes, decodeUtf8, encodeUtf8 } from '../../foundation/base/index.js';
import { CALL_OPERATION, type DecodedReply } from '../../foundation/cache-codec/index.js';

export interface BlockingCommand {
  /** A `pop` is undone unless the client confirms it. A `write` (a move or a consumer group read) is never undone. */
  readonly effect: 'pop' | 'write' | 'read';
  readonly keys: readonly Uint8Array[];
  /** Infinity for no limit. */
  readonly timeoutMs: number;
  /** For XREAD, the IDs that are `$` or `+`. Sending those again would skip the entries that were added in between. */
  readonly relativeIds: Set<RelativeId>;
  /** Returns the encoded `CallOperation`, with this timeout. */
  encode(timeoutMs: number): Uint8Array;
}

export interface RelativeId {
  readonly key: Uint8Array;
  /** The encoded `CallOperation` that reads the stream's last entry. It needs only the permission for XREAD. */
  readonly lookup: Uint8Array;
  /** Replaces the ID, given that call's reply. */
  resolve(reply: DecodedReply): void;
}

/** Positions in a command's arguments, which don't include its name. */
interface Layout {
  readonly effect: BlockingCommand['effect'];
  readonly timeoutAt: number;
  /** The keys are in `[keysAt, keysEnd)`. */
  readonly keysAt: number;
  readonly keysEnd: number;
}

const SECONDS = /^(\d+\.?\d*|\.\d+)(e[+-]?\d+)?$/;
const MILLISECONDS = /^\d+$/;
/** No option or number is longer than this. */
const WORD_BYTES_MAX = 64;
/** How many arguments each option of XREAD and XREADGROUP takes, including its name. */
const OPTION_LENGTHS = new Map(Object.entries({ group: 3, count: 2, block: 2, claim: 2, noack: 1 }));

/** Returns null if the command doesn't block, or has no valid timeout. */
export function blockingCommandOf(command: string, given: readonly Uint8Array[]): BlockingCommand | null {
  const name = command.toLowerCase();
  const layout = layoutOf(name, given);
  if (layout === null) return null;
  // The command is encoded again for each attempt, and the caller may reuse its bytes in the meantime.
  const args = given.map((argument) => copyBytes(argument));
  const { effect, timeoutAt, keysAt, keysEnd } = layout;
  const [form, unitMs] = name.startsWith('x') ? [MILLISECONDS, 1] : [SECONDS, 1000];
  const timeout = wordOf(args[timeoutAt]);
  const keys = args.slice(keysAt, keysEnd);
  if (!form.test(timeout) || keys.length === 0) return null;
  const relativeIds = new Set<RelativeId>();
  for (const [i, key] of effect === 'read' ? keys.entries() : []) {
    const id = wordOf(args[keysEnd + i]);
    if (id === '$' || id === '+')
      relativeIds.add(relativeIdOf(key, id, (bytes) => (args[keysEnd + i] = bytes)));
  }
  return {
    effect,
    keys,
    timeoutMs: Number(timeout) * unitMs || Infinity,
    relativeIds,
    encode(timeoutMs) {
      const text = encodeUtf8(
        timeoutMs === Infinity ? '0' : String(Math.max(1, Math.ceil(timeoutMs)) / unitMs),
      );
      return CALL_OPERATION.encode({
        command,
        args: args.map((each, at) => (at === timeoutAt ? text : each)),
        acceptsParts: true,
      });
    },
  };
}

/** In a stream that has entries, `+` returns the last one at once, and so can be sent again. */
function relativeIdOf(key: Uint8Array, id: '$' | '+', replace: (id: Uint8Array) => void): RelativeId {
  const args = [encodeUtf8('STREAMS'), key, encodeUtf8('+')];
  return {
    key,
    lookup: CALL_OPERATION.encode({ command: 'XREAD', args, acceptsParts: true }),
    resolve(reply) {
      const [, lastId] = stringsOf(reply);
      if (lastId === undefined) replace(encodeUtf8('0-0'));
      else if (id === '$') replace(copyBytes(lastId));
    },
  };
}

function stringsOf(reply: DecodedReply): Uint8Array[] {
  if ('items' in reply) return reply.items.flatMap(stringsOf);
  return reply.type === 'string' ? [reply.bytes] : [];
}

function layoutOf(name: string, args: readonly Uint8Array[]): Layout | null {
  const last = args.length - 1;
  switch (name) {
    case 'blpop':
    case 'brpop':
    case 'bzpopmin':
    case 'bzpopmax':
      return { effect: 'pop', timeoutAt: last, keysAt: 0, keysEnd: last };
    case 'blmpop':
    case 'bzmpop':
      return { effect: 'pop', timeoutAt: 0, keysAt: 2, keysEnd: 2 + Number(wordOf(args[1])) };
    case 'blmove':
    case 'brpoplpush':
      return { effect: 'write', timeoutAt: last, keysAt: 0, keysEnd: 2 };
    case 'xread':
    case 'xreadgroup':
      return streamLayoutOf(name === 'xread' ? 'read' : 'write', args);
    default:
      return null;
  }
}

function streamLayoutOf(effect: Layout['effect'], args: readonly Uint8Array[]): Layout | null {
  let timeoutAt = -1;
  let at = 0;
  for (let word = wordOf(args[at]); word !== 'streams'; word = wordOf(args[at])) {
    const length = OPTION_LENGTHS.get(word);
    if (length === undefined) return null;
    if (word === 'block') timeoutAt = at + 1;
    at += length;
  }
  return timeoutAt < 0 ? null : { effect, timeoutAt, keysAt: at + 1, keysEnd: (at + 1 + args.length) >> 1 };
}

/** An argument in lowercase, or '' if it is missing or too long for an option or a number. */
export function wordOf(argument: Uint8Array | undefined): string {
  return argument === undefined || argument.length > WORD_BYTES_MAX ? '' : decodeUtf8(argument).toLowerCase();
}
