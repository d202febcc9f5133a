/**
 * Runs scripts for the state machine: the Lua interpreter runs the script, and Redis' commands run what it calls.
 *
 * Which commands a script may call, and the texts of errors, are part of what replicas must agree on: see
 * docs/decisions/0041-scripts.md before you change them.
 */
import { Permissions } from '../../../access/index.js';
import { decodeUtf8, equalBytes, type ByteWriter } from '../../../base/index.js';
import {
  runScript,
  stepsForBytes,
  type CompiledScript,
  type Pausable,
  type Script,
  type ScriptArguments,
  type ScriptCall,
  type ScriptHost,
  type ScriptRunner,
} from '../../../kv/index.js';
import type { CreateSha1 } from '../../../ports/index.js';
import { Verdict } from '../access/command-rights.js';
import { CommandTable } from '../commands/command-table.js';
import { fitsArity, isWord, textOf } from '../dispatch/arguments.js';
import { sizeRefusalOf } from '../dispatch/command-check.js';
import type { CommandSpec } from '../dispatch/command-spec.js';
import { isRedisCommand, notServedText } from '../dispatch/redis-command-names.js';
import { writeError, writeErrorBytes, type RespVersion } from '../protocol/reply-writer.js';
import type { CompiledScripts } from './compiled-scripts.js';
import { ScriptContext } from './script-context.js';
import { writeScriptInfo } from './script-info.js';
import { needsOtherShards, otherShardsText } from './script-keyspace.js';
import type { ScriptObserver } from './script-observer.js';

/** Besides those on keys. */
const ALLOWED: ReadonlySet<string> = new Set(['ping', 'echo', 'time', 'select', 'info']);
/** They empty or exchange whole tables, which a script that fails could not undo. */
const REFUSED: ReadonlySet<string> = new Set(['flushall', 'flushdb', 'swapdb']);
const NOT_ALLOWED = 'ERR This Redis command is not allowed from script';
const UNKNOWN = 'ERR Unknown Redis command called from script';
const WRONG_ARITY = 'ERR Wrong number of args calling Redis command from script';

const DENIED = {
  command: "ERR The user executing the script can't run this command or subcommand",
  key: "ERR The user executing the script can't access at least one of the keys mentioned in the command arguments",
  channel: "ERR The user executing the script can't publish to the channel mentioned in the command",
};
const COMPILED_RULES_MAX = 32;

/** `publish` runs at the client's node, when the script has succeeded. */
const Use = { refused: 0, read: 1, write: 2, publish: 3 } as const;
type Use = (typeof Use)[keyof typeof Use];

/** The front end's part of a call: finding the command, and encoding it and its reply. */
const CALL_STEPS = 100;
const ARGUMENT_STEPS = 10;
/** Not charged, since only a replica with a cold cache compiles. */
const COMPILE_STEPS_PER_BYTE = 10;
/** Text beyond this length is charged in every request, as if it had to be compiled. */
const FREE_TEXT_BYTES = 64 * 1024;
const LONG_TEXT_STEPS_PER_BYTE = 2;
/** A shorter script compiles about as fast as it starts. */
const KEPT_TEXT_BYTES_MIN = 256;

export interface ObservedScriptRunner extends ScriptRunner {
  observer: ScriptObserver | null;
}

export function createScriptRunner(compiled: CompiledScripts): ObservedScriptRunner {
  return new RedisScriptRunner(compiled);
}

class RedisScriptRunner implements ObservedScriptRunner {
  observer: ScriptObserver | null = null;
  private readonly commands = new CommandTable();
  private readonly uses: readonly Use[] = this.commands.rows.map(useOf);
  /** A paused script keeps its host, and the next script gets a new one. */
  private idleHost: RedisScriptHost | null = null;
  /** The rules of recent scripts, the newest first. */
  private readonly permissions: Permissions[] = [];

  /** The scripts that each running transaction has used. */
  private readonly keptBy = new WeakMap<object, Map<Script, CompiledScript | string>>();

  constructor(private readonly compiled: CompiledScripts) {}

  *run(call: ScriptCall, reply: ByteWriter): Pausable<boolean> {
    const compiled = this.compileOnce(call);
    if (typeof compiled === 'string') {
      writeErrorBytes(reply, compiled);
      return false;
    }
    call.budget.charge(call.rulesEnd - call.rulesStart);
    const host =
      this.idleHost ?? new RedisScriptHost(this.commands, this.uses, this, this.compiled.createSha1);
    this.idleHost = null;
    host.begin(call, call.rulesStart === call.rulesEnd ? null : this.permissionsOf(call));
    const succeeded = yield* runScript(compiled, call, host, reply);
    host.context.begin(null);
    this.idleHost = host;
    return succeeded;
  }

  /** A transaction keeps its scripts compiled, and pays for their memory. Otherwise it could thrash the cache for free. */
  private compileOnce(call: ScriptCall): CompiledScript | string {
    const { transaction, script, budget } = call;
    if (transaction === null || script.text.length < KEPT_TEXT_BYTES_MIN) return this.compile(call);
    let kept = this.keptBy.get(transaction);
    if (kept === undefined) this.keptBy.set(transaction, (kept = new Map()));
    let compiled = kept.get(script);
    if (compiled === undefined) {
      kept.set(script, (compiled = this.compile(call)));
      if (typeof compiled !== 'string') budget.allocate(compiled.memoryBytes);
    }
    return compiled;
  }

  /** The charge must not depend on whether this node has the script cached. */
  private compile({ script, budget }: ScriptCall): CompiledScript | string {
    const { length } = script.text;
    budget.charge(LONG_TEXT_STEPS_PER_BYTE * Math.max(0, length - FREE_TEXT_BYTES));
    const { missCount } = this.compiled;
    const compiled = this.compiled.get(script);
    if (this.compiled.missCount !== missCount) budget.shortenSlice(COMPILE_STEPS_PER_BYTE * length);
    return compiled;
  }

  private permissionsOf({ bytes, rulesStart, rulesEnd }: ScriptCall): Permissions {
    for (const known of this.permissions)
      if (equalBytes(bytes, known.encodedText, rulesStart, rulesEnd)) return known;
    const permissions = Permissions.parse(decodeUtf8(bytes, rulesStart, rulesEnd));
    if (this.permissions.unshift(permissions) > COMPILED_RULES_MAX) this.permissions.pop();
    return permissions;
  }
}

class RedisScriptHost implements ScriptHost {
  readonly context = new ScriptContext();
  /** Null: the script may do everything. */
  private permissions: Permissions | null = null;

  constructor(
    private readonly commands: CommandTable,
    private readonly uses: readonly Use[],
    private readonly runner: ObservedScriptRunner,
    readonly createSha1: CreateSha1,
  ) {}

  begin(call: ScriptCall, permissions: Permissions | null): void {
    this.context.begin(call);
    this.permissions = permissions;
  }

  call(args: ScriptArguments, version: RespVersion, reply: ByteWriter): Pausable<void> | null {
    const { context } = this;
    context.call.budget.charge(CALL_STEPS + ARGUMENT_STEPS * args.count);
    const row = this.commands.find(args.bytes, args.start(0), args.end(0));
    const error = this.errorOf(row, args);
    const spec = this.commands.rows[row] as CommandSpec;
    if (error === '') this.runner.observer?.(context.call, context.client.database, args);
    if (error !== '') writeError(reply, error);
    else if (spec.name === 'info') writeScriptInfo(reply, version, args);
    else if (this.uses[row] === Use.publish) context.publish(spec.name === 'spublish', args, reply);
    else return context.run(spec, args, version, reply);
    return null;
  }

  isAllowed(args: ScriptArguments): boolean | undefined {
    const row = this.commands.find(args.bytes, args.start(0), args.end(0));
    const spec = this.commands.rows[row];
    if (spec === undefined) return undefined;
    return !fitsArity(spec.arity, args.count) || this.denialOf(row, args) === '';
  }

  /** Why the script may not run the command; '' if it may. */
  private errorOf(row: number, args: ScriptArguments): string {
    const { call } = this.context;
    const spec = this.commands.rows[row];
    if (spec === undefined) return unknownText(args);
    if (!fitsArity(spec.arity, args.count)) return WRONG_ARITY;
    const use = this.uses[row];
    if (use === Use.refused) return NOT_ALLOWED;
    const tooLarge = sizeRefusalOf(spec, this.commands.rightsOf(row), args, this.context.client);
    if (tooLarge !== '') return tooLarge;
    const denial = subcommandErrorOf(spec, args) || this.denialOf(row, args);
    if (denial !== '') return denial;
    if (use !== Use.read && call.isReadOnly)
      return 'ERR Write commands are not allowed from read-only scripts.';
    return needsOtherShards(spec.name, args, call) ? otherShardsText(spec.name) : '';
  }

  private denialOf(row: number, args: ScriptArguments): string {
    const { permissions } = this;
    if (permissions === null) return '';
    const rights = this.commands.rightsOf(row).resolve(args);
    const verdict = rights.check(permissions, args);
    const ruleSteps = args.count * stepsForBytes(permissions.encodedText.length);
    this.context.call.budget.charge(ruleSteps + rights.budget.steps);
    return verdict === Verdict.allowed ? '' : DENIED[rights.reasonOf(verdict)];
  }
}

function useOf({ name, flags }: CommandSpec): Use {
  if (ALLOWED.has(name)) return Use.read;
  if (name === 'publish' || name === 'spublish') return Use.publish;
  if (REFUSED.has(name) || flags.includes('noscript')) return Use.refused;
  if (flags.includes('write')) return Use.write;
  return flags.includes('readonly') ? Use.read : Use.refused;
}

function subcommandErrorOf({ name, subcommands }: CommandSpec, args: ScriptArguments): string {
  if (subcommands === undefined) return '';
  const subcommand = subcommands.find((each) => isWord(args, 1, each.name));
  if (subcommand === undefined) return UNKNOWN;
  if (!fitsArity(subcommand.arity, args.count)) return WRONG_ARITY;
  // The other subcommands of MEMORY describe one node.
  return name === 'memory' && subcommand.name !== 'usage' ? NOT_ALLOWED : '';
}

function unknownText(args: ScriptArguments): string {
  const name = textOf(args, 0).toLowerCase();
  return isRedisCommand(name) ? notServedText(name) : UNKNOWN;
}
