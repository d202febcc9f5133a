/** Records the commands of one connection in the audit trail, each when its reply is known. */
import {
  ADMIN_DETAILS_LENGTH_MAX,
  auditedRule,
  type AuditEvent,
  type AuditTrail,
  type Login,
} from '../../../access/index.js';
import { decodeUtf8, type CorrelationIds } from '../../../base/index.js';
import type { AuditFileName, Span } from '../../../ports/index.js';
import { Command, commandNamed, isWord, type Arguments } from '../../../kv/index.js';
import { detailOf, sampledKeysOf } from '../../command-checks.js';
import { secretsOf } from '../statistics/shown-arguments.js';

/** A script can reply with any word, also with a value. Other words than these count as ERR. */
const CODE =
  /^-(OUTCOMEUNKNOWN|TRYAGAIN|CLUSTERDOWN|OOM|MISCONF|NOPERM|NOSCRIPT|EXECABORT|CROSSSLOT|WRONGTYPE) /;
/** The start of a channel or pattern that may match keyspace notifications. */
const KEY_EVENTS = /^(__key|_{0,2}(ke?)?[*?[\\])/;
const MINUS = 0x2d;
const CODE_BYTES_MAX = 20;

const ADMINISTRATIVE: ReadonlySet<Command> = new Set(
  (
    'acl|setuser acl|deluser config|set config|resetstat client|kill client|pause client|unpause save bgsave bgrewriteaof ' +
    'monitor script|flush slowlog|reset latency|reset acl|log'
  )
    .split(' ')
    .map(commandNamed),
);

/** Whether the audit trail always records the command. That includes every write to all keys, such as FLUSHALL. */
export function isAdministrative(command: Command): boolean {
  return command.id === 0 ? ADMINISTRATIVE.has(command) : command.isWrite && command.keys.length === 0;
}

interface OpenEvent extends AuditEvent {
  readonly file: AuditFileName;
}

export class CommandAudit {
  private atHand: OpenEvent | null = null;
  /** Commands without a reply, by sequence. Null until there is one. */
  private sent: Map<number, OpenEvent> | null = null;
  /** A queued command was recorded in this file, so the end of its transaction will be, too. */
  private queuedIn: AuditFileName | null = null;

  constructor(
    private readonly trail: AuditTrail,
    private readonly ids: CorrelationIds,
  ) {}

  get awaitsTransaction(): boolean {
    return this.queuedIn !== null;
  }

  /** A command is about to run, or to be queued. */
  begin({ principal: { name: user }, client }: Login, command: Command, args: Arguments): void {
    const { name: act } = command;
    if (isAdministrative(command) && (act !== 'acl|log' || isWord(args, args.count - 1, 'reset'))) {
      this.atHand = {
        file: 'admin',
        user,
        client,
        act,
        details: argumentsOf(act, args),
        correlationId: this.ids.of(),
      };
    } else if (this.queuedIn !== null && (act === 'exec' || act === 'discard' || act === 'reset')) {
      this.atHand = { file: this.queuedIn, user, client, act, details: [], correlationId: this.ids.of() };
      this.queuedIn = null;
    } else if (this.trail.hasRules) {
      const details = this.sampledKeys(user, command, args);
      if (details !== null)
        this.atHand = { file: 'data', user, client, act, details, correlationId: this.ids.of() };
    }
  }

  /** The command at hand waits for EXEC. */
  onQueued(): void {
    if (this.atHand === null) return;
    if (this.queuedIn !== 'admin') this.queuedIn = this.atHand.file;
    this.trail.record(this.atHand.file, this.atHand, 'queued');
    this.atHand = null;
  }

  /** The command at hand will be answered later. If it has a span, its line gets the id of that trace. */
  onSent(sequence: number, span: Span | null): void {
    if (this.atHand === null) return;
    const event =
      span === null ? this.atHand : { ...this.atHand, correlationId: this.ids.of(span.traceParent) };
    (this.sent ??= new Map()).set(sequence, event);
    this.atHand = null;
  }

  /** A reply begins at `start`. `sequence`: null for the command at hand. */
  onReply(sequence: number | null, bytes: Uint8Array, start: number): void {
    const event = sequence === null ? this.atHand : this.sent?.get(sequence);
    if (event === null || event === undefined) return;
    if (sequence === null) this.atHand = null;
    else this.sent?.delete(sequence);
    const text = decodeUtf8(bytes, start, Math.min(bytes.length, start + CODE_BYTES_MAX));
    // EXEC answers null when a watched key has changed.
    const success = event.act === 'exec' && /^(\*-1|_)/.test(text) ? 'aborted' : 'ok';
    this.trail.record(event.file, event, bytes[start] === MINUS ? (CODE.exec(text)?.[1] ?? 'ERR') : success);
  }

  /** A client can't hide a command by leaving before the reply. */
  close(): void {
    for (const event of this.sent?.values() ?? []) this.trail.record(event.file, event, 'OUTCOMEUNKNOWN');
    this.sent = null;
  }

  /** Null if the command is not to be recorded. Scripts and scans may touch any key, so they fit every prefix. */
  private sampledKeys(user: string, command: Command, args: Arguments): string[] | null {
    const { keys, categories } = command;
    const touchesAny = keys.length > 0 ? categories.includes('scripting') : showsAnyKey(command, args);
    if (!touchesAny) return sampledKeysOf(command, args, this.trail, user);
    return this.trail.samples(user, null) ? (sampledKeysOf(command, args, null, user) ?? []) : null;
  }
}

/** Whether a command without key arguments may show the names or values of keys. */
function showsAnyKey({ name, categories }: Command, args: Arguments): boolean {
  if (categories.includes('read') || name === 'slowlog|get') return true;
  if (name !== 'client|tracking' && name !== 'subscribe' && name !== 'psubscribe') return false;
  for (let at = 1; at < args.count; at++) {
    if (name === 'client|tracking' ? isWord(args, at, 'bcast') : KEY_EVENTS.test(detailOf(args, at, 5)))
      return true;
  }
  return false;
}

/** The arguments of an administrative command, as many as a line can show. */
function argumentsOf(act: string, args: Arguments): string[] {
  const isSecret = secretsOf(args);
  const details: string[] = [];
  for (
    let at = act.includes('|') ? 2 : 1, room = ADMIN_DETAILS_LENGTH_MAX;
    at < args.count && room >= 0;
    at++
  ) {
    const isRule = act === 'acl|setuser' && at > 2;
    const text = detailOf(args, at, isRule ? room : undefined);
    const shown = isRule ? auditedRule(text) : isSecret(at) ? '(redacted)' : text;
    details.push(shown);
    room -= shown.length + 1;
  }
  return details;
}
