/**
 * Checks and encodes the commands that run a script, for Redis clients and generic calls. Their arguments are
 * `EVAL script numkeys key… argument…`. FCALL has a function's name in place of the script.
 */
import type { Permissions } from '../access/index.js';
import { EMPTY_BYTES, type ByteWriter } from '../../foundation/base/index.js';
import {
  beginScript,
  failureText,
  KEY_BYTES_MAX,
  lengthOf,
  NO_SCRIPT,
  NOT_AN_INTEGER,
  parseInteger,
  putValue,
  type Arguments,
} from '../../shard/protocol/index.js';
import { isCompileLimit, SCRIPT_BYTES_MAX } from '../../shard/lua/index.js';
import { KEY_TOO_LONG, type Command } from '../../shard/kv/index.js';
import type { ScriptStore } from './script-store.js';
import type { StoredScript } from './stored-script.js';

const FIRST_KEY = 3;

export class ScriptError {
  constructor(
    /** The error for a Redis client, with one character per byte. */
    readonly text: string,
    /** True if the command exceeds a limit that Redis doesn't have. */
    readonly isLimit = false,
  ) {}
}

/**
 * Returns the script that EVAL, EVALSHA, FCALL or one of their read-only forms runs, or why the command is invalid. For
 * a function, first wait for the `FunctionLease`.
 */
export function scriptOfCall(
  scripts: ScriptStore,
  command: Command,
  args: Arguments,
): StoredScript | ScriptError {
  const keyCount = keyCountOf(args);
  let script: StoredScript | undefined;
  if (callsFunction(command)) {
    if (scripts.functions.lease.isLost) {
      const { code, message } = scripts.functions.whyNoLease();
      return new ScriptError(failureText(code, message), true);
    }
    script = scripts.functions.findAt(args, 1);
    if (script === undefined) return new ScriptError('ERR Function not found');
    if (Number.isNaN(keyCount)) return new ScriptError('ERR Bad number of keys provided');
  }
  if (Number.isNaN(keyCount)) return new ScriptError(NOT_AN_INTEGER);
  if (keyCount < 0) return new ScriptError("ERR Number of keys can't be negative");
  if (keyCount > args.count - FIRST_KEY)
    return new ScriptError("ERR Number of keys can't be greater than number of args");
  const hasDigest = command.name.startsWith('evalsha');
  script ??= hasDigest ? scripts.findAt(args, 1) : scripts.learn(args.bytes, args.start(1), args.end(1));
  if (script === undefined) {
    if (hasDigest) return new ScriptError(NO_SCRIPT);
    return new ScriptError(
      scripts.error,
      lengthOf(args, 1) > SCRIPT_BYTES_MAX || isCompileLimit(scripts.error),
    );
  }
  if (script.mayWrite && isReadOnly(command))
    return new ScriptError('ERR Can not execute a script with write flag using *_ro command.');
  for (let at = FIRST_KEY; at < FIRST_KEY + keyCount; at++)
    if (lengthOf(args, at) > KEY_BYTES_MAX) return new ScriptError(KEY_TOO_LONG, true);
  return script;
}

/** Whether the script runs as a read, and not through the log. */
export function runsAsRead(command: Command, script: StoredScript): boolean {
  return script.writesNothing || isReadOnly(command);
}

export function callsFunction({ name }: Command): boolean {
  return name === 'fcall' || name === 'fcall_ro';
}

export function isReadOnly({ flags }: Command): boolean {
  return flags.includes('readonly');
}

export function keyCountOf(args: Arguments): number {
  return parseInteger(args.bytes, args.start(2), args.end(2));
}

/**
 * Appends the request for a command that `scriptOfCall` has accepted. The script may run only the commands that
 * `permissions` allow. `withText` may be false only if the shard has the script.
 */
export function encodeScript(
  w: ByteWriter,
  script: StoredScript,
  args: Arguments,
  permissions: Permissions,
  isRead: boolean,
  withText: boolean,
  headerFlags = 0,
): void {
  const keyCount = keyCountOf(args);
  beginScript(w, isRead, keyCount, args.count - FIRST_KEY - keyCount, script, withText, headerFlags);
  for (let at = FIRST_KEY; at < args.count; at++) putValue(w, args.bytes, args.start(at), args.end(at));
  if (!permissions.allowsEverything) putValue(w, permissions.encodedText);
}

/** Appends facts (shard/kv/scripts/script-facts.ts) to the request that `encodeScript` has just written. */
export function putFacts(w: ByteWriter, permissions: Permissions, facts: Uint8Array): void {
  if (permissions.allowsEverything) putValue(w, EMPTY_BYTES);
  putValue(w, facts);
}
