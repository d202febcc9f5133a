/** Reports a connection's commands to the slow log, the audit trail, the log, the tracer, MONITOR and `LimitHits`. */
import {
  ADMIN_DETAILS_LENGTH_MAX,
  auditedRule,
  type AuditEvent,
  type AuditTrail,
  type Login,
} from '../../../access/index.js';
import {
  decodeUtf8,
  InFlightMap,
  type CorrelationIds,
  type MonoMs,
} from '../../../../foundation/base/index.js';
import type { ClusterDirectory } from '../../../../foundation/topology/index.js';
import {
  commandNamed,
  findCommandIndex,
  type Command,
  type ScriptObserver,
} from '../../../../shard/kv/index.js';
import { isWord, textOf, type Arguments } from '../../../../shard/protocol/index.js';
import { detailOf, lacksValue, sampledKeysOf } from '../../command-checks.js';
import { ERROR_HEAD_LENGTH } from '../../limit-hits.js';
import type { AuditFileName, Span, TraceLog, Tracer } from '../../../../foundation/ports/index.js';
import type { ClientState } from '../client-state.js';
import type { CommandServer, CommandSpec } from '../command-context.js';
import { PARAMETERS } from '../commands/server/config-parameters.js';
import type { MonitorFeed } from '../stats/monitor-feed.js';
import type { RespParser } from './parser.js';
import type { ReplyListener } from './reply-encoder.js';
import { ARGUMENT_BYTES_SHOWN_MAX, withHiddenBytes } from '../stats/statistics.js';

/** The maximum number of commands whose arguments are kept for the slow log. */
const REMEMBERED_MAX = 1_000;

export interface ObserverDeps {
  readonly server: Pick<CommandServer, 'statistics' | 'monitors' | 'commands' | 'limitHits'>;
  readonly responder: { readonly spec: CommandSpec | undefined };
  readonly audit: CommandAudit;
  /** A Sentinel client's commands appear neither in MONITOR nor in the slow log. */
  readonly isSentinel: boolean;
  readonly spans: RequestSpans | null;
  readonly args: RespParser;
  readonly client: ClientState;
  readonly source: { readonly remoteAddress: string };
}

export class CommandObserver implements ReplyListener {
  /** The arguments of pending commands, by sequence number. They are kept only while the slow log needs them. */
  private remembered: Map<number, readonly string[]> | null = null;
  /** The sequence number of the last command that was sent to a shard. */
  private lastSequence = -1;
  /** The SHA1 of each pending script, by sequence number. Created on first use. */
  private scripts: InFlightMap<number, string> | null = null;

  constructor(private readonly deps: ObserverDeps) {}

  /**
   * Logs the current command. Its name comes from the command table, because a mistyped name may be a password. Its key
   * and size are given only if the arguments fit the command.
   */
  traceCommand(trace: TraceLog): void {
    const { server, client, source, args } = this.deps;
    const command = server.commands[findCommandIndex(args)]?.command.resolve(args);
    const keyAt = shownKeyAt(command, args);
    trace.write('command', {
      protocol: 'resp',
      client: source.remoteAddress,
      user: client.user?.name,
      database: client.database,
      command: command?.name ?? 'unknown',
      key: keyAt === 0 ? undefined : args.bytes.subarray(args.start(keyAt), args.end(keyAt)),
      bytes: keyAt === 0 ? undefined : args.argumentBytes,
    });
  }

  /** Called when the current command has been sent and will get its reply later. */
  onSent(sequence: number, nowMs: MonoMs): void {
    this.lastSequence = sequence;
    this.deps.audit.onSent(sequence, this.deps.spans?.current ?? null);
    if (this.deps.server.statistics.slowLog.remembers(nowMs)) this.remember(sequence);
  }

  onScriptSent(sequence: number, script: string): void {
    (this.scripts ??= new InFlightMap<number, string>()).set(sequence, script);
  }

  onError(sequence: number | null, command: string | null, reply: Uint8Array): void {
    const { server, responder } = this.deps;
    const text = decodeUtf8(reply, 0, Math.min(reply.length, ERROR_HEAD_LENGTH));
    const script = sequence === null ? undefined : this.scripts?.get(sequence);
    server.limitHits.failures.onReply(text);
    server.limitHits.onError(text, command ?? responder.spec?.name ?? 'NULL', script);
  }

  onReply(sequence: number | null, bytes: Uint8Array, start: number): void {
    this.deps.audit.onReply(sequence, bytes, start);
    if (sequence === null) return;
    this.deps.spans?.end(sequence, bytes, start);
    this.scripts?.delete(sequence);
    if (this.remembered?.delete(sequence) === true && this.remembered.size === 0) this.remembered = null;
  }

  private remember(sequence: number): void {
    const remembered = (this.remembered ??= new Map<number, readonly string[]>());
    if (remembered.size < REMEMBERED_MAX) remembered.set(sequence, shortArguments(this.deps.args));
  }

  onLongCommand(commandIndex: number, sequence: number, durationMs: number): void {
    const { server, args } = this.deps;
    const spec = server.commands[commandIndex] as CommandSpec;
    if (!server.statistics.onLongCommand(spec, durationMs)) return;
    const last = sequence === this.lastSequence ? args.lastCommand : null;
    this.list(spec, durationMs, this.remembered?.get(sequence) ?? (last && shortArguments(last)));
  }

  /**
   * Called when the current command replied synchronously, but was slow. `commandIndex` is its index in the command
   * table, or -1 for an unknown command.
   */
  onLongCurrentCommand(commandIndex: number, durationMs: number): void {
    const { server, args } = this.deps;
    const spec = server.commands[commandIndex];
    if (spec !== undefined && server.statistics.onLongCommand(spec, durationMs))
      this.list(spec, durationMs, shortArguments(args));
  }

  private list({ name }: CommandSpec, durationMs: number, args: readonly string[] | null): void {
    const { server, client, source, isSentinel } = this.deps;
    if (isSentinel) return;
    const from = { address: source.remoteAddress, clientName: client.name, user: client.userName };
    server.statistics.listSlowCommand(name, args, durationMs, { protocol: 'resp', ...from });
  }

  /**
   * As in Redis, admin commands aren't reported. Commands such as EVAL are reported despite their `skip_monitor` flag.
   * Redis shows them in MONITOR too, but reports them from a separate code path.
   */
  reportToMonitors({ flags }: Command): void {
    const { server, client, source, args, isSentinel } = this.deps;
    if (isSentinel || flags.includes('admin')) return;
    server.monitors.onCommand(`${client.database} ${source.remoteAddress}`, quotedArguments(args));
  }
}

/** The index of the key that the log may show, or 0. If an argument is missing, a value may be in the key's place. */
function shownKeyAt(command: Command | undefined, args: Arguments): number {
  return command?.fitsArity(args.count) === true && !lacksValue(command, args) ? command.firstKeyIn(args) : 0;
}

/**
 * The error codes that the audit trail records. Any other code is recorded as ERR, because a script's error can start
 * with any word, including a stored value.
 */
const CODE =
  /^-(OUTCOMEUNKNOWN|TRYAGAIN|CLUSTERDOWN|LOADING|OOM|MISCONF|NOPERM|NOSCRIPT|EXECABORT|CROSSSLOT|WRONGTYPE) /;
/** The start of a channel or pattern that may match keyspace notifications. */
const KEY_EVENTS = /^(__key|_{0,2}(ke?)?[*?[\\])/;
const MINUS = 0x2d;
const CODE_BYTES_MAX = 20;

const ADMINISTRATIVE: ReadonlySet<Command> = new Set(
  (
    'acl|setuser acl|deluser config|set config|resetstat client|kill client|pause client|unpause save bgsave bgrewriteaof ' +
    'monitor function|load function|restore function|delete function|flush script|flush slowlog|reset latency|reset acl|log'
  )
    .split(' ')
    .map(commandNamed),
);

/** Whether the audit trail always records the command. That includes writes without key arguments, such as FLUSHALL. */
export function isAdministrative(command: Command): boolean {
  return command.id === 0 ? ADMINISTRATIVE.has(command) : command.isWrite && command.keys.length === 0;
}

interface OpenEvent extends AuditEvent {
  readonly file: AuditFileName;
}

/** Records one connection's commands in the audit trail, each once its reply is known. */
export class CommandAudit {
  private current: OpenEvent | null = null;
  /** The pending commands, by sequence number. Created on first use. */
  private sent: Map<number, OpenEvent> | null = null;
  /**
   * The audit file in which the open transaction's queued commands were recorded, or null if none were. The end of the
   * transaction will be recorded there too.
   */
  private queuedIn: AuditFileName | null = null;

  constructor(
    private readonly trail: AuditTrail,
    private readonly ids: CorrelationIds,
  ) {}

  get awaitsTransaction(): boolean {
    return this.queuedIn !== null;
  }

  /** Called when a command is about to run or be queued. */
  begin({ principal: { name: user }, client }: Login, command: Command, args: Arguments): void {
    const { name: action } = command;
    if (isAdministrative(command) && (action !== 'acl|log' || isWord(args, args.count - 1, 'reset'))) {
      this.current = {
        file: 'admin',
        user,
        client,
        action,
        details: argumentsOf(action, args),
        correlationId: this.ids.of(),
      };
    } else if (this.queuedIn !== null && (action === 'exec' || action === 'discard' || action === 'reset')) {
      this.current = { file: this.queuedIn, user, client, action, details: [], correlationId: this.ids.of() };
      this.queuedIn = null;
    } else if (this.trail.hasRules) {
      const details = this.sampledKeys(user, command, args);
      if (details !== null)
        this.current = {
          file: 'data',
          user,
          client,
          action,
          details,
          hasKeys: true,
          correlationId: this.ids.of(),
        };
    }
  }

  /** Called when the current command has been queued for EXEC. */
  onQueued(): void {
    if (this.current === null) return;
    if (this.queuedIn !== 'admin') this.queuedIn = this.current.file;
    this.trail.record(this.current.file, this.current, 'queued');
    this.current = null;
  }

  /**
   * Called when the current command will get its reply later. If it has a span, its audit record gets the trace's ID.
   */
  onSent(sequence: number, span: Span | null): void {
    if (this.current === null) return;
    const event =
      span === null ? this.current : { ...this.current, correlationId: this.ids.of(span.traceParent) };
    (this.sent ??= new Map()).set(sequence, event);
    this.current = null;
  }

  /** Called with a reply that begins at `start`. `sequence` is null for the current command. */
  onReply(sequence: number | null, bytes: Uint8Array, start: number): void {
    const event = sequence === null ? this.current : this.sent?.get(sequence);
    if (event === null || event === undefined) return;
    if (sequence === null) this.current = null;
    else this.sent?.delete(sequence);
    const text = decodeUtf8(bytes, start, Math.min(bytes.length, start + CODE_BYTES_MAX));
    // EXEC replies with null if a watched key has changed.
    const success = event.action === 'exec' && /^(\*-1|_)/.test(text) ? 'aborted' : 'ok';
    this.trail.record(event.file, event, bytes[start] === MINUS ? (CODE.exec(text)?.[1] ?? 'ERR') : success);
  }

  /** Records the pending commands, so that a client can't hide a command by disconnecting before the reply. */
  close(): void {
    for (const event of this.sent?.values() ?? []) this.trail.record(event.file, event, 'OUTCOMEUNKNOWN');
    this.sent = null;
  }

  /**
   * Returns the keys to record, or null if the command shouldn't be recorded. Scripts and scans may touch any key, so
   * they match every audited prefix.
   */
  private sampledKeys(user: string, command: Command, args: Arguments): string[] | null {
    const { keys, categories } = command;
    const touchesAny = keys.length > 0 ? categories.includes('scripting') : showsAnyKey(command, args);
    if (!touchesAny) return sampledKeysOf(command, args, this.trail, user);
    return this.trail.samples(user, null) ? (sampledKeysOf(command, args, null, user) ?? []) : null;
  }
}

/** Whether a command without key arguments can reveal key names or values. */
function showsAnyKey({ name, categories }: Command, args: Arguments): boolean {
  if (categories.includes('read') || name === 'slowlog|get') return true;
  if (name !== 'client|tracking' && name !== 'subscribe' && name !== 'psubscribe') return false;
  for (let at = 1; at < args.count; at++) {
    if (name === 'client|tracking' ? isWord(args, at, 'bcast') : KEY_EVENTS.test(detailOf(args, at, 5)))
      return true;
  }
  return false;
}

/** Returns as many of an admin command's arguments as fit in one audit record. */
function argumentsOf(action: string, args: Arguments): string[] {
  const isSecret = secretsOf(args);
  const details: string[] = [];
  for (
    let at = action.includes('|') ? 2 : 1, room = ADMIN_DETAILS_LENGTH_MAX;
    at < args.count && room >= 0;
    at++
  ) {
    const isRule = action === 'acl|setuser' && at > 2;
    const text = detailOf(args, at, isRule ? room : undefined);
    const shown = isRule ? auditedRule(text) : isSecret(at) ? '(redacted)' : withoutCode(action, text);
    details.push(shown);
    room -= shown.length + 1;
  }
  return details;
}

/** The audit trail isn't encrypted, so it gets only a function library's engine and name, even if the library is invalid. */
function withoutCode(action: string, text: string): string {
  if (action === 'function|restore') return /^(append|flush|replace)$/i.test(text) ? text : '(redacted)';
  if (action !== 'function|load') return text;
  return /^(replace$|#!\w+ +name=\w+)/i.exec(text)?.[0] ?? '(redacted)';
}

const ERROR = '-'.charCodeAt(0);
/** The maximum length of an error's first word. */
const ERROR_WORD_BYTES_MAX = 32;

interface OpenSpan {
  readonly span: Span;
  readonly isScript: boolean;
}

/**
 * The spans of one connection's commands. RESP can't carry a client's trace context, so the node decides what to
 * sample.
 */
export class RequestSpans {
  /** The span of the command that is being sent, or null if it isn't sampled. */
  current: Span | null = null;
  /** The open spans, by the command's sequence number. Most connections never have any. */
  private open: Map<number, OpenSpan> | null = null;

  constructor(
    private readonly tracer: Tracer,
    private readonly client: string,
  ) {}

  begin(sequence: number, command: Command | undefined, args: Arguments): void {
    this.current = this.tracer.beginRequest('resp', command?.name ?? 'NULL', '', this.client);
    if (this.current === null) return;
    const keyAt = shownKeyAt(command, args);
    if (keyAt > 0) this.current.setKey(args.bytes, args.start(keyAt), args.end(keyAt));
    const isScript = command?.categories.includes('scripting') === true;
    (this.open ??= new Map<number, OpenSpan>()).set(sequence, { span: this.current, isScript });
  }

  /**
   * Ends a span, given the reply at `bytes[start]`. Only an error's first word is recorded, because the rest may
   * contain a key. A script chooses that word too, so it must be a known code.
   */
  end(sequence: number, bytes: Uint8Array, start: number): void {
    const open = this.open?.get(sequence);
    if (open === undefined) return;
    const { span, isScript } = open;
    this.open?.delete(sequence);
    if (this.open?.size === 0) this.open = null;
    if (bytes[start] !== ERROR) return span.endWithReply(null);
    const text = decodeUtf8(bytes, start, Math.min(bytes.length, start + ERROR_WORD_BYTES_MAX));
    span.endWithReply((isScript ? CODE : /^-([A-Z]+)/).exec(text)?.[1] ?? 'ERR');
  }

  close(): void {
    for (const { span } of this.open?.values() ?? []) span.end('CANCELLED');
    this.open = null;
  }
}

// Formats a command's arguments for SLOWLOG and MONITOR. Passwords are redacted, and slow log arguments are truncated.

const ARGUMENTS_SHOWN_MAX = 32;
const LINE_CHARACTERS_MAX = 64 * 1024;
const HIDDEN = '(redacted)';
const SECRET_SETTING = /pass|auth/i;
/**
 * For each ACL subcommand, the index of the last argument that is shown. DRYRUN's arguments are hidden because they
 * contain a whole command, which may be AUTH.
 */
const ACL_LAST_SHOWN: ReadonlyMap<string, number> = new Map([
  ['dryrun', 1],
  ['deluser', Infinity],
  ...['help', 'list', 'load', 'save', 'users', 'whoami'].map((name) => [name, 1] as const),
  ...['cat', 'genpass', 'getuser', 'log', 'setuser'].map((name) => [name, 2] as const),
]);
/** The characters that have a special escape sequence inside quotes. */
const ESCAPES: Readonly<Record<string, string>> = {
  '\\': '\\\\',
  '"': '\\"',
  '\n': '\\n',
  '\r': '\\r',
  '\t': '\\t',
  '\x07': '\\a',
  '\b': '\\b',
};

/**
 * Returns up to 32 arguments of up to 128 bytes, with one character per byte. Anything omitted is replaced by a count.
 */
function shortArguments(args: Arguments): string[] {
  const shown = args.count > ARGUMENTS_SHOWN_MAX ? ARGUMENTS_SHOWN_MAX - 1 : args.count;
  const isSecret = secretsOf(args);
  const texts = Array.from({ length: shown }, (_, index) => {
    if (isSecret(index)) return HIDDEN;
    return withHiddenBytes(
      textOf(args, index, ARGUMENT_BYTES_SHOWN_MAX),
      args.end(index) - args.start(index),
    );
  });
  if (shown < args.count) texts.push(`... (${args.count - shown} more arguments)`);
  return texts;
}

/** Quotes the arguments for a MONITOR line. A very long line is truncated. */
function quotedArguments(args: Arguments): string {
  const isSecret = secretsOf(args);
  let line = '';
  for (let index = 0; index < args.count; index++) {
    if (line.length > LINE_CHARACTERS_MAX) return `${line} ... (${args.count - index} more arguments)`;
    const text = isSecret(index) ? HIDDEN : textOf(args, index, LINE_CHARACTERS_MAX);
    line += `${index === 0 ? '' : ' '}"${text.replace(/[^ !#-[\]-~]/g, escapeCharacter)}"`;
  }
  return line;
}

function escapeCharacter(character: string): string {
  return ESCAPES[character] ?? `\\x${character.charCodeAt(0).toString(16).padStart(2, '0')}`;
}

/**
 * Returns a function that tests whether an argument may be a password. In a mistyped command, the password can be in
 * any position. So if a command takes a password, only the arguments that are known to be harmless are shown.
 */
function secretsOf(args: Arguments): (index: number) => boolean {
  if (isWord(args, 0, 'auth')) return (index) => index > 0;
  if (isWord(args, 0, 'hello')) return secretsOfHello(args);
  if (args.count > 1 && isWord(args, 0, 'acl')) return secretsOfAcl(args);
  if (isWord(args, 0, 'config')) return secretsOfConfig(args);
  return () => false;
}

function secretsOfHello(args: Arguments): (index: number) => boolean {
  const shown = new Set([0]);
  let at = 1;
  if (at < args.count && /^\d$/.test(textOf(args, at))) shown.add(at++);
  while (at < args.count) {
    const isName = isWord(args, at, 'setname');
    if (!isName && !isWord(args, at, 'auth')) break;
    shown.add(at);
    if (isName) shown.add(at + 1);
    at += isName ? 2 : 3;
  }
  return (index) => !shown.has(index);
}

function secretsOfAcl(args: Arguments): (index: number) => boolean {
  const lastShown = ACL_LAST_SHOWN.get(textOf(args, 1).toLowerCase()) ?? 0;
  return (index) => index > lastShown || (index > 1 && /(^|[ (])[><#!]/.test(textOf(args, index)));
}

/**
 * Like `secretsOf`, for CONFIG. Once an argument contains "pass" or "auth", the later arguments are hidden, except for
 * the names and values of known settings that aren't passwords.
 */
function secretsOfConfig(args: Arguments): (index: number) => boolean {
  let first = 1;
  while (first < args.count && !SECRET_SETTING.test(textOf(args, first))) first++;
  const isHarmless = (at: number): boolean =>
    PARAMETERS.some(({ name }) => isWord(args, at, name) && !SECRET_SETTING.test(name));
  return (index) => {
    if (index < first) return false;
    if (index === first) return !/^[a-z-]*(pass|auth)$/i.test(textOf(args, index));
    return index === first + 1 || !isHarmless(index - ((index - first) % 2));
  };
}

// Reports the commands that scripts run to MONITOR.

/** The cost of formatting a line, in steps of the work budget. */
const LINE_STEPS = 500;
const STEPS_PER_CHARACTER = 5;

export function createScriptObserver(monitors: MonitorFeed, directory: ClusterDirectory): ScriptObserver {
  return (args, database, slot, isReplicated) => {
    if (!monitors.takesMore) return 0;
    // A script that is in the Raft log runs on every replica, but only the leader reports it.
    if (isReplicated) {
      const shard = directory.map().shardIdOfSlot(slot);
      if (shard < 0 || directory.leaderOf(shard) !== directory.nodeId) return 0;
    }
    const text = quotedArguments(args);
    monitors.onCommandInApply(`${database} lua`, text);
    return LINE_STEPS + STEPS_PER_CHARACTER * text.length;
  };
}
