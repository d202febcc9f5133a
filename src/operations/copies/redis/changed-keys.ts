/**
 * Which keys a command of Redis' replication stream may have changed. Naming too many is harmless, since they are only read again.
 * So a command that isn't listed here, also one of a module or of a later version, counts as changing its first argument.
 */

export type Change =
  | { readonly kind: 'keys'; readonly keys: readonly Buffer[]; readonly otherDatabase?: number }
  | { readonly kind: 'select'; readonly database: number }
  /** Keys were deleted, and not named. */
  | { readonly kind: 'flush' }
  | { readonly kind: 'swap' };

const WITHOUT_KEYS = new Set([
  'PING',
  'MULTI',
  'EXEC',
  'REPLCONF',
  'PUBLISH',
  'SPUBLISH',
  'SCRIPT',
  'FUNCTION',
  'CLUSTER',
]);
const FLUSHES = new Set(['FLUSHALL', 'FLUSHDB', 'SFLUSH', 'TRIMSLOTS']);
/** Their first two arguments are keys. */
const MOVES = new Set(['RENAME', 'RENAMENX', 'RPOPLPUSH', 'LMOVE', 'SMOVE']);

/** `name` is in capitals. */
export function changeOf(name: string, args: readonly Buffer[]): Change {
  const keys = (...list: readonly (Buffer | undefined)[]): Change & { kind: 'keys' } => ({
    kind: 'keys',
    keys: list.filter((key) => key !== undefined),
  });
  const behind = (...words: readonly string[]): Buffer[] =>
    args.filter((_, i) => i > 1 && words.includes(String(args[i - 1]).toUpperCase()));
  if (name === 'SET') return keys(args[0]);
  if (name === 'CLUSTER' && String(args[0]).toUpperCase() === 'FLUSHSLOT') return { kind: 'flush' };
  if (WITHOUT_KEYS.has(name)) return keys();
  if (FLUSHES.has(name)) return { kind: 'flush' };
  if (MOVES.has(name)) return keys(args[0], args[1]);
  switch (name) {
    case 'SELECT':
      return { kind: 'select', database: Number(args[0]) };
    case 'SWAPDB':
      return { kind: 'swap' };
    case 'DEL':
    case 'UNLINK':
      return { kind: 'keys', keys: args };
    case 'MSET':
    case 'MSETNX':
      return { kind: 'keys', keys: args.filter((_, i) => i % 2 === 0) };
    case 'MSETEX':
      return { kind: 'keys', keys: args.filter((_, i) => i % 2 === 1 && i < 2 * Number(args[0])) };
    case 'BITOP':
    case 'XGROUP':
    case 'PFDEBUG':
      return keys(args[1]);
    case 'MOVE':
      return { ...keys(args[0]), otherDatabase: Number(args[1]) };
    case 'COPY': {
      const database = behind('DB').at(-1);
      return { ...keys(args[1]), ...(database !== undefined && { otherDatabase: Number(database) }) };
    }
    case 'SORT':
    case 'GEORADIUS':
    case 'GEORADIUSBYMEMBER':
      return keys(...behind('STORE', 'STOREDIST'));
    // Since Redis 5 the stream has the commands of a script instead.
    case 'EVAL':
    case 'EVALSHA':
      return { kind: 'keys', keys: args.slice(2, 2 + Number(args[1])) };
    default:
      return keys(args[0]);
  }
}
