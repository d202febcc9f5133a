/**
 * The steps that run before a command: size checks, error texts, and recording who ran the command. They are
 * shared by RESP and by the generic call, which lets gRPC and HTTP clients run Redis commands.
 */
import type { AccessControl, AuditTrail, Login } from '../access/index.js';
import { decodeUtf8, type MonoMs } from '../../foundation/base/index.js';
import {
  firstKeyAt,
  isModuleCommand,
  isRedisCommand,
  lastKeyAt,
  notServedText,
  Verdict,
  type Command,
} from '../../shard/kv/index.js';
import { textOf, type Arguments } from '../../shard/protocol/index.js';

/**
 * Arguments up to this size are always accepted, so that names and keys work even if `limits.valueBytesMax` is tiny.
 */
const ARGUMENT_BYTES_FLOOR = 64 * 1024;
/** How much longer a DUMP payload can be than its value, for the type, length, version and checksum. */
export const DUMP_OVERHEAD_BYTES = 16;

export function argumentBytesMaxOf(valueBytesMax: number): number {
  return Math.max(valueBytesMax + DUMP_OVERHEAD_BYTES, ARGUMENT_BYTES_FLOOR);
}

export function countKeys(command: Command, args: Arguments): number {
  let keys = 0;
  for (const spec of command.keys)
    keys += Math.max(0, Math.floor((lastKeyAt(spec, args) - firstKeyAt(spec, args)) / spec.step) + 1);
  return keys;
}

// Error texts. They are sent as one byte per character (Latin-1), not as UTF-8.

const OTHER_KEYS = 'NOPERM No permissions to access all keys that this command may touch';
/** The error for `Verdict.tooMuchWork`. */
export const ACL_TOO_MUCH_WORK =
  "ERR checking this command against the user's ACL patterns takes too much work; send fewer or shorter keys or channels";
/** Follows the words of a Redis without the module, which clients look for. */
const NO_MODULES = 'search, JSON and the other Redis modules are not planned for this release of Quorate';
/** Redis quotes this many bytes of an unknown command's arguments. */
const QUOTED_BYTES_MAX = 128;

export function unknownCommandText(args: Arguments): string {
  const name = textOf(args, 0).toLowerCase();
  if (isModuleCommand(name)) return `ERR unknown command '${textOf(args, 0)}': ${NO_MODULES}`;
  return isRedisCommand(name) ? notServedText(name) : noSuchCommandText(args);
}

/** Redis' error for a command that it doesn't have. */
export function noSuchCommandText(args: Arguments): string {
  const name = textOf(args, 0);
  let quoted = '';
  for (let i = 1; i < args.count && quoted.length < QUOTED_BYTES_MAX; i++) {
    quoted += `'${textOf(args, i, QUOTED_BYTES_MAX - quoted.length)}' `;
  }
  return `ERR unknown command '${name}'${quoted === '' ? '' : `, with args beginning with: ${quoted}`}`;
}

/** The error for a verdict of `Command.check` that denies a command, key or channel. */
export function noPermissionText(user: string, command: Command, verdict: number): string {
  if (verdict === Verdict.otherKeysDenied) return OTHER_KEYS;
  if (verdict === Verdict.sortByDenied || verdict === Verdict.sortGetDenied)
    return `ERR ${verdict === Verdict.sortByDenied ? 'BY' : 'GET'} option of SORT denied due to insufficient ACL permissions.`;
  const reason = command.reasonOf(verdict);
  return reason === 'command'
    ? `NOPERM ${commandDeniedText(user, command.name)}`
    : `NOPERM No permissions to access a ${reason}`;
}

export function commandDeniedText(user: string, command: string): string {
  return `User ${user} has no permissions to run the '${command}' command`;
}

// Audit and deletion records.

/**
 * The maximum number of keys collected for one audit trail line. A line can't hold this many keys, so a command that
 * reaches this limit always gets a line that is marked as truncated.
 */
const AUDITED_KEYS_MAX = 2049;
const DETAIL_BYTES_MAX = 256;

/** Formats an argument for the audit trail. */
export function detailOf(args: Arguments, at: number, bytesMax = DETAIL_BYTES_MAX): string {
  return decodeUtf8(args.bytes, args.start(at), Math.min(args.end(at), args.start(at) + bytesMax));
}

/** Whether the last key of a command such as MSET lacks its value. Any of the values may then be in a key's place. */
export function lacksValue({ keys }: Command, args: Arguments): boolean {
  return keys.some(
    (spec) =>
      lastKeyAt(spec, args) === args.count - 1 && (args.count - firstKeyAt(spec, args)) % spec.step !== 0,
  );
}

/** Formats a key or channel for the audit trail. */
export function keyDetailOf(command: Command, args: Arguments, at: number): string {
  return lacksValue(command, args) ? '(redacted)' : detailOf(args, at);
}

/**
 * Returns those keys of the command that the audit trail chooses to record, or all of them if `trail` is null. Returns
 * null if there are no such keys.
 */
export function sampledKeysOf(
  command: Command,
  args: Arguments,
  trail: AuditTrail | null,
  user: string,
): string[] | null {
  let sampled: string[] | null = null;
  for (const spec of command.keys) {
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step) {
      if (trail !== null && !trail.samples(user, args.bytes, args.start(at), args.end(at))) continue;
      if ((sampled ??= []).push(keyDetailOf(command, args, at)) === AUDITED_KEYS_MAX) return sampled;
    }
  }
  return sampled;
}

/** Records who sent a deleting command. Only database 0 is tracked, because `quorate explain` supports no other. */
export function noteDeletion(
  { deletions }: AccessControl,
  login: Login,
  { name, keys: [spec] }: Command,
  args: Arguments,
  database: number,
  nowMs: MonoMs,
): void {
  if (database !== 0 && name !== 'flushall') return;
  if (spec === undefined) return deletions.addAllKeys(login, name, nowMs);
  for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
    deletions.addKey(login, name, args.bytes, args.start(at), args.end(at), nowMs);
}
