/**
 * All commands that are served, and the way from the bytes of a name to its row.
 *
 * To add a command, write its function and its row in the file of its subject in this folder. A new subject is a new file,
 * and one more line in `COMMANDS`.
 */
import { CommandRights } from '../access/command-rights.js';
import { lower } from '../dispatch/arguments.js';
import type { CommandSpec } from '../dispatch/command-spec.js';
import { CLIENT_COMMAND } from './client-command.js';
import { CLUSTER_COMMANDS } from './cluster-commands.js';
import { CONNECTION_COMMANDS } from './connection-commands.js';
import { KEY_COMMANDS } from './key-commands.js';
import { KEYSPACE_COMMANDS } from './keyspace-commands.js';
import { PUBSUB_COMMANDS } from './pubsub-commands.js';
import { RANGE_COMMANDS } from './range-commands.js';
import { SCAN_COMMAND } from './scan-command.js';
import { SCRIPT_COMMANDS } from './script-commands.js';
import { aclCommand } from './server/acl-command.js';
import { commandCommand } from './server/command-command.js';
import { CONFIG_COMMAND } from './server/config-command.js';
import { INFO_COMMAND } from './server/info-command.js';
import { LATENCY_COMMAND } from './server/latency-command.js';
import { MEMORY_COMMAND } from './server/memory-command.js';
import { SERVER_COMMANDS } from './server/server-commands.js';
import { SLOWLOG_COMMAND } from './server/slowlog-command.js';
import { SET_COMMANDS } from './set-commands.js';
import { STRING_COMMANDS } from './string-commands.js';
import { TRANSACTION_COMMANDS } from './transaction-commands.js';
import { BIT_COMMANDS } from './values/bit-commands.js';
import { BITFIELD_COMMANDS } from './values/bitfield-commands.js';
import { COMPARE_COMMANDS } from './values/compare-commands.js';
import { COPY_COMMANDS } from './values/copy-commands.js';
import { DUMP_COMMANDS } from './values/dump-commands.js';
import { LCS_COMMAND } from './values/lcs-command.js';
import { OBJECT_COMMAND } from './values/object-command.js';

const COMMANDS: readonly CommandSpec[] = [
  ...STRING_COMMANDS,
  ...SET_COMMANDS,
  ...RANGE_COMMANDS,
  ...BIT_COMMANDS,
  ...BITFIELD_COMMANDS,
  ...COPY_COMMANDS,
  ...COMPARE_COMMANDS,
  LCS_COMMAND,
  ...DUMP_COMMANDS,
  OBJECT_COMMAND,
  ...KEY_COMMANDS,
  SCAN_COMMAND,
  ...KEYSPACE_COMMANDS,
  ...CONNECTION_COMMANDS,
  ...TRANSACTION_COMMANDS,
  ...SCRIPT_COMMANDS,
  ...PUBSUB_COMMANDS,
  CLIENT_COMMAND,
  INFO_COMMAND,
  CONFIG_COMMAND,
  SLOWLOG_COMMAND,
  LATENCY_COMMAND,
  MEMORY_COMMAND,
  ...SERVER_COMMANDS,
  ...CLUSTER_COMMANDS,
];

/** Places of the hash table: a power of two, several times the number of commands, so that there are few collisions. */
const PLACES = 512;
const NONE = 0xffff;

/** How a command uses shards. */
export const ShardAccess = {
  /** The command needs no shard. */
  none: 0,
  /** The command only reads keys that it names, so it may be sent to their shards again. */
  resendable: 1,
  /** The command writes, or reads without naming keys, so it must not be sent a second time. */
  once: 2,
} as const;
export type ShardAccess = (typeof ShardAccess)[keyof typeof ShardAccess];

/** An open-addressed hash table of names in any case, so that finding a command makes no string. */
export class CommandTable {
  readonly rows: readonly CommandSpec[] = [...COMMANDS, aclCommand(this), commandCommand(this)];
  /** Made when a command is first used. */
  private readonly rights = this.rows.map((): CommandRights | null => null);
  private readonly accesses = Uint8Array.from(this.rows, accessOf);
  private readonly places = new Uint16Array(PLACES).fill(NONE);

  constructor() {
    this.rows.forEach((row, index) => {
      let place = hashName(row.name);
      while (this.places[place] !== NONE) place = (place + 1) % PLACES;
      this.places[place] = index;
    });
  }

  /** `row`: -1 for an unknown command. */
  accessOf(row: number): ShardAccess {
    return (this.accesses[row] ?? ShardAccess.none) as ShardAccess;
  }

  rightsOf(row: number): CommandRights {
    return (this.rights[row] ??= CommandRights.of(this.rows[row] as CommandSpec));
  }

  /** Number of the row named by `bytes[start, end)`, -1 for none. */
  find(bytes: Uint8Array, start: number, end: number): number {
    for (let place = hashBytes(bytes, start, end); ; place = (place + 1) % PLACES) {
      const index = this.places[place] as number;
      if (index === NONE) return -1;
      if (isNamed((this.rows[index] as CommandSpec).name, bytes, start, end)) return index;
    }
  }
}

function accessOf({ flags, keys, runsCommands }: CommandSpec): ShardAccess {
  if (flags.includes('write') || runsCommands) return ShardAccess.once;
  if (!flags.includes('readonly')) return ShardAccess.none;
  return keys[0] === 0 ? ShardAccess.once : ShardAccess.resendable;
}

function isNamed(name: string, bytes: Uint8Array, start: number, end: number): boolean {
  if (end - start !== name.length) return false;
  for (let i = 0; i < name.length; i++) {
    if (lower(bytes[start + i] as number) !== name.charCodeAt(i)) return false;
  }
  return true;
}

/** The length and four characters are enough to spread so few names. */
function hash(length: number, a: number, b: number, c: number, last: number): number {
  return (length + a * 31 + b * 7 + c * 67 + last * 13) % PLACES;
}

function hashName(name: string): number {
  const at = (i: number): number => (i >= 0 && i < name.length ? name.charCodeAt(i) : 0);
  return hash(name.length, at(0), at(1), at(2), at(name.length - 1));
}

function hashBytes(bytes: Uint8Array, start: number, end: number): number {
  const length = end - start;
  const a = length > 0 ? lower(bytes[start] as number) : 0;
  const b = length > 1 ? lower(bytes[start + 1] as number) : 0;
  const c = length > 2 ? lower(bytes[start + 2] as number) : 0;
  const last = length > 0 ? lower(bytes[end - 1] as number) : 0;
  return hash(length, a, b, c, last);
}
