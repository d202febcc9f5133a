/**
 * What the Redis front end and the generic call of gRPC and HTTP both do with a command of the registry before it runs: size
 * and shard checks, error texts, and the records of who ran it.
 */
import type { AccessControl, AuditTrail, Login } from '../access/index.js';
import { decodeUtf8, PlacementHint, SLOT_COUNT, type MonoMs, type Slot } from '../base/index.js';
import type { CommandGateway } from '../gateway/index.js';
import {
  firstKeyAt,
  isRedisCommand,
  lastKeyAt,
  notServedText,
  textOf,
  Verdict,
  type Arguments,
  type Command,
  type KeySpec,
} from '../kv/index.js';

/** Every argument may have this length, so that names and keys pass however small `limits.valueBytesMax` is. */
const ARGUMENT_BYTES_FLOOR = 64 * 1024;
/** The payload of DUMP may be longer than its value by this: type, length, version and checksum. */
export const DUMP_OVERHEAD_BYTES = 16;

export function argumentBytesMaxOf(valueBytesMax: number): number {
  return Math.max(valueBytesMax + DUMP_OVERHEAD_BYTES, ARGUMENT_BYTES_FLOOR);
}

/** Stands for the slot of a request whose keys are in several shards. It goes to `CommandGateway.submitAtomic`. */
export const ACROSS_SHARDS: Slot = SLOT_COUNT;

export function slotAt(gateway: CommandGateway, database: number, args: Arguments, keyAt: number): Slot {
  return gateway.placements.slotOf(database, args.bytes, args.start(keyAt), args.end(keyAt));
}

export function countKeys(command: Command, args: Arguments): number {
  let keys = 0;
  for (const spec of command.keys)
    keys += Math.max(0, Math.floor((lastKeyAt(spec, args) - firstKeyAt(spec, args)) / spec.step) + 1);
  return keys;
}

/** The number of the command's keys if they are all in the shard of `slot`; else -1. */
export function countKeysInShard(
  gateway: CommandGateway,
  database: number,
  slot: Slot,
  command: Command,
  args: Arguments,
): number {
  const shard = gateway.shardOf(slot);
  let keys = 0;
  for (const spec of command.keys) {
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step, keys++)
      if (gateway.shardOf(slotAt(gateway, database, args, at)) !== shard) return -1;
  }
  return keys;
}

/** Whether the command, a MOVE or a COPY, writes to a database in which its target is in another shard than its source. */
export function writesToOtherShard(
  gateway: CommandGateway,
  database: number,
  command: Command,
  args: Arguments,
): boolean {
  const target = command.definition?.targetDatabaseOf?.(args) ?? -1;
  if (target < 0) return false;
  const targetSlot = slotAt(gateway, target, args, lastKeyAt(command.keys.at(-1) as KeySpec, args));
  return gateway.shardOf(targetSlot) !== gateway.shardOf(slotAt(gateway, database, args, 1));
}

// Error texts. Each character is one byte.

export const SEVERAL_SHARDS = 'CROSSSLOT the keys of this command are in several shards; nothing was applied';
/** Redis Cluster's text. */
export const SEVERAL_SLOTS = "CROSSSLOT Keys in request don't hash to the same slot";

/** `error`, followed by how to get the command's keys into one shard. */
export function withPlacementHint(
  error: string,
  command: Command,
  args: Arguments,
  database: number,
): string {
  return `${error}. ${addKeys(new PlacementHint(), command, args).text(database)}`;
}

export function addKeys(hint: PlacementHint, command: Command, args: Arguments): PlacementHint {
  for (const spec of command.keys) {
    for (let at = firstKeyAt(spec, args), last = lastKeyAt(spec, args); at <= last; at += spec.step)
      hint.add(args.bytes, args.start(at), args.end(at));
  }
  return hint;
}

const OTHER_KEYS = 'NOPERM this user has no permissions to access all keys that this command may touch';
/** The error for `Verdict.tooMuchWork`. */
export const ACL_TOO_MUCH_WORK =
  "ERR checking this command against the user's ACL patterns takes too much work; send fewer or shorter keys or channels";
/** Redis quotes this much of an unknown command's arguments. */
const QUOTED_BYTES_MAX = 128;

/** For a command that the cluster has only once its upgrade is finished. */
export function notServedYetText(name: string): string {
  return `ERR '${name}' is served once the upgrade of the cluster is finished (quorate upgrade finish)`;
}

export function unknownCommandText(args: Arguments): string {
  const name = textOf(args, 0);
  if (isRedisCommand(name.toLowerCase())) return notServedText(name.toLowerCase());
  let quoted = '';
  for (let i = 1; i < args.count && quoted.length < QUOTED_BYTES_MAX; i++) {
    quoted += `'${textOf(args, i, QUOTED_BYTES_MAX - quoted.length)}' `;
  }
  return `ERR unknown command '${name}', with args beginning with: ${quoted}`;
}

export function unknownSubcommandText({ name }: Command, args: Arguments): string {
  return `ERR unknown subcommand '${textOf(args, 1)}'. Try ${name.toUpperCase()} HELP.`;
}

/** The error for a verdict of `Command.check` that denies a command, key or channel. */
export function noPermissionText(command: Command, verdict: number): string {
  if (verdict === Verdict.otherKeysDenied) return OTHER_KEYS;
  const reason = command.reasonOf(verdict);
  return reason === 'command'
    ? `NOPERM this user has no permissions to run the '${command.name}' command`
    : `NOPERM this user has no permissions to access one of the ${reason}s used as arguments`;
}

// Records.

/** More than fit into a line of the audit trail, so that the line says that there are more. */
const AUDITED_KEYS_MAX = 2049;
const DETAIL_BYTES_MAX = 256;

/** An argument as the audit trail shows it. */
export function detailOf(args: Arguments, at: number, bytesMax = DETAIL_BYTES_MAX): string {
  return decodeUtf8(args.bytes, args.start(at), Math.min(args.end(at), args.start(at) + bytesMax));
}

/** The command's keys that the audit trail samples, or all of them if `trail` is null. Null if there are none. */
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
      if ((sampled ??= []).push(detailOf(args, at)) === AUDITED_KEYS_MAX) return sampled;
    }
  }
  return sampled;
}

/** Remembers who sent a deleting command. Only database 0 counts, because `quorate explain` knows no other. */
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
