/**
 * Recognizes the commands that block. They don't go through the dispatcher, so the client has to know them before it
 * sends anything (docs/decisions/0097-generic-call.md). A test compares this file with the server's registry.
 */
import { copyBytes, decodeUtf8, EMPTY_BYTES, encodeUtf8 } from '../../base/index.js';
import { CALL_OPERATION, type DecodedReply } from '../../codec/cache/index.js';

export interface BlockingCommand {
  /** A `pop` is undone unless the client confirms it. A `write` (a move or a consumer group read) is never undone. */
  readonly effect: 'pop' | 'write' | 'read';
  readonly keys: readonly Uint8Array[];
  /** Infinity for no limit. */
  readonly timeoutMs: number;
  /** False for XREAD with the ID `$` or `+`. Sending it again would skip the entries that were added in between. */
  readonly mayResume: boolean;
  /** Returns the encoded `CallOperation`, with this timeout. */
  encode(timeoutMs: number): Uint8Array;
  /** For a pop's reply, returns the encoded calls that put its elements back, in order, and their key. */
  undo(reply: DecodedReply): { readonly key: Uint8Array; readonly calls: readonly Uint8Array[] };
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
/** The approximate size limit of a call that puts elements back. */
const UNDO_BYTES_MAX = 256 * 1024;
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
  return {
    effect,
    keys,
    timeoutMs: Number(timeout) * unitMs || Infinity,
    mayResume: effect !== 'read' || !args.slice(keysEnd).some((id) => ['$', '+'].includes(wordOf(id))),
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
    undo(reply) {
      const isLeft = name === 'blpop' || (name === 'blmpop' && wordOf(args[keysEnd]) === 'left');
      return undoOf(name.startsWith('bz') ? 'ZADD' : isLeft ? 'LPUSH' : 'RPUSH', reply);
    },
  };
}

/** The reply has the key, and then each element or each member with its score. The last one goes back first. */
function undoOf(command: string, reply: DecodedReply): ReturnType<BlockingCommand['undo']> {
  const [key = EMPTY_BYTES, ...words] = wordsOf(reply);
  const [head, wordsEach] = command === 'ZADD' ? [[key, encodeUtf8('NX')], 2] : [[key], 1];
  const calls: Uint8Array[] = [];
  while (words.length > 0) {
    const args = [...head];
    for (let bytes = 0; words.length > 0 && bytes < UNDO_BYTES_MAX;) {
      for (const word of words.splice(-wordsEach).reverse()) {
        args.push(word);
        bytes += WORD_BYTES_MAX + word.length;
      }
    }
    calls.push(CALL_OPERATION.encode({ command, args }));
  }
  return { key, calls };
}

function wordsOf(reply: DecodedReply): Uint8Array[] {
  if ('items' in reply) return reply.items.flatMap(wordsOf);
  if ('number' in reply) return [encodeUtf8(String(reply.number).replace('Infinity', 'inf'))];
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
