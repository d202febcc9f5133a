/**
 * Runs scripts for the state machine: the Lua engine runs the script, and Redis' commands run what it calls.
 *
 * Which commands a script may call, and the texts of errors, are part of what replicas must agree on: see
 * docs/decisions/0041-scripts.md before you change them.
 */
import { Permissions } from '../../access/index.js';
import { decodeUtf8, equalBytes, type ByteWriter } from '../../../base/index.js';
import {
  ScriptLimitError,
  type ScriptCall,
  type ScriptRunner,
  type ScriptArguments,
  type ScriptEngine,
  type ScriptHost,
} from '../../../kv/index.js';
import { Verdict } from '../access/command-rights.js';
import { CommandTable } from '../commands/command-table.js';
import { fitsArity, textOf } from '../dispatch/arguments.js';
import type { CommandSpec } from '../dispatch/command-spec.js';
import { isRedisCommand, notServedText } from '../dispatch/redis-command-names.js';
import { writeError, type RespVersion } from '../protocol/reply-writer.js';
import { ScriptContext } from './script-context.js';
import { needsOtherShards, otherShardsText } from './script-keyspace.js';

/** Besides those on keys. */
const ALLOWED: ReadonlySet<string> = new Set(['ping', 'echo', 'time', 'select']);
/**
 * They empty or exchange whole tables, which a script that fails could not undo; or they tell of this replica alone.
 */
const REFUSED: ReadonlySet<string> = new Set(['flushall', 'flushdb', 'swapdb', 'object', 'memory']);

const TOO_LONG = 'ERR the script took too many steps, and was ended; nothing of it was applied';
const TOO_LARGE = 'ERR the script needed too much memory, and was ended; nothing of it was applied';
const TRAPPED = 'ERR the script hit a fault of the Lua engine, and was ended; nothing of it was applied';
const TOO_MUCH_DATA = 'ERR the script read and wrote too much data, and was ended; nothing of it was applied';

const DENIED = {
  command: "ERR The user executing the script can't run this command or subcommand",
  key: "ERR The user executing the script can't access at least one of the keys mentioned in the command arguments",
  channel: "ERR The user executing the script can't publish to the channel mentioned in the command",
};
const COMPILED_RULES_MAX = 32;

/** `publish` runs at the client's node, when the script has succeeded. */
const Use = { refused: 0, read: 1, write: 2, publish: 3 } as const;
type Use = (typeof Use)[keyof typeof Use];

export function createScriptRunner(engine: ScriptEngine): ScriptRunner {
  return new RedisScriptRunner(engine);
}

class RedisScriptRunner implements ScriptRunner, ScriptHost {
  private readonly commands = new CommandTable();
  private readonly uses: readonly Use[] = this.commands.rows.map(useOf);
  private readonly context = new ScriptContext();
  private isReadOnly = false;
  /** Null: the script may do everything. */
  private permissions: Permissions | null = null;
  /** The rules of recent scripts, the newest first. */
  private readonly compiled: Permissions[] = [];

  constructor(private readonly engine: ScriptEngine) {}

  run(call: ScriptCall, reply: ByteWriter): boolean {
    const mark = reply.length;
    this.context.begin(call);
    this.isReadOnly = call.isReadOnly;
    this.permissions = call.rulesStart === call.rulesEnd ? null : this.permissionsOf(call);
    try {
      const end = this.engine.run(call, this, reply);
      if (end === 'tooLong') writeError(reply, TOO_LONG);
      if (end === 'tooLarge') writeError(reply, TOO_LARGE);
      if (end === 'trapped') writeError(reply, TRAPPED);
      return end === 'done';
    } catch (error) {
      if (!(error instanceof ScriptLimitError)) throw error;
      reply.length = mark;
      writeError(reply, TOO_MUCH_DATA);
      return false;
    } finally {
      this.context.begin(null);
    }
  }

  private permissionsOf({ bytes, rulesStart, rulesEnd }: ScriptCall): Permissions {
    for (const known of this.compiled)
      if (equalBytes(bytes, known.encodedText, rulesStart, rulesEnd)) return known;
    const permissions = Permissions.parse(decodeUtf8(bytes, rulesStart, rulesEnd));
    if (this.compiled.unshift(permissions) > COMPILED_RULES_MAX) this.compiled.pop();
    return permissions;
  }

  call(args: ScriptArguments, version: RespVersion, reply: ByteWriter): void {
    const row = this.commands.find(args.bytes, args.start(0), args.end(0));
    const spec = this.commands.rows[row];
    if (spec === undefined) return writeError(reply, unknownText(args));
    if (!fitsArity(spec.arity, args.count)) {
      return writeError(reply, 'ERR Wrong number of args calling Redis command from script');
    }
    const use = this.uses[row];
    if (use === Use.refused) return writeError(reply, 'ERR This Redis command is not allowed from script');
    if (this.permissions !== null) {
      const rights = this.commands.rightsOf(row).resolve(args);
      const verdict = rights.check(this.permissions, args);
      if (verdict !== Verdict.allowed) return writeError(reply, DENIED[rights.reasonOf(verdict)]);
    }
    if (use !== Use.read && this.isReadOnly) {
      return writeError(reply, 'ERR Write commands are not allowed from read-only scripts.');
    }
    if (needsOtherShards(spec.name, args, this.context.call)) {
      return writeError(reply, otherShardsText(spec.name));
    }
    if (use === Use.publish) this.context.publish(spec.name === 'spublish', args, reply);
    else this.context.run(spec, args, version, reply);
  }
}

function useOf({ name, flags }: CommandSpec): Use {
  if (ALLOWED.has(name)) return Use.read;
  if (name === 'publish' || name === 'spublish') return Use.publish;
  if (REFUSED.has(name) || flags.includes('noscript')) return Use.refused;
  if (flags.includes('write')) return Use.write;
  return flags.includes('readonly') ? Use.read : Use.refused;
}

function unknownText(args: ScriptArguments): string {
  const name = textOf(args, 0).toLowerCase();
  return isRedisCommand(name) ? notServedText(name) : 'ERR Unknown Redis command called from script';
}
