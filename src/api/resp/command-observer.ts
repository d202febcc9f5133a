/** Tells of one connection's commands: in the slow log, when they took long, in the audit trail, and to clients that monitor. */
import type { MonoMs } from '../../base/index.js';
import { Command } from '../../kv/index.js';
import type { CommandAudit } from './access/command-audit.js';
import type { ClientState } from './client-state.js';
import { CommandSpec, type CommandServer } from './command-context.js';
import type { RespParser } from './parser.js';
import type { ReplyListener } from './reply-queue.js';
import type { RequestSpans } from './statistics/request-spans.js';
import { quotedArguments, shortArguments } from './statistics/shown-arguments.js';

/** Commands whose arguments are remembered for the slow log. */
const REMEMBERED_MAX = 1_000;

export interface ObserverDeps {
  readonly server: Pick<CommandServer, 'statistics' | 'monitors' | 'commands'>;
  readonly audit: CommandAudit;
  readonly spans: RequestSpans | null;
  readonly args: RespParser;
  readonly client: ClientState;
  readonly source: { readonly remoteAddress: string };
}

export class CommandObserver implements ReplyListener {
  /** Arguments of commands without an answer, by sequence, while the slow log asks for them. */
  private remembered: Map<number, readonly string[]> | null = null;
  /** The sequence of the command that was sent last. */
  private lastSequence = -1;

  constructor(private readonly deps: ObserverDeps) {}

  /** The command at hand was sent, and will be answered later. */
  onSent(sequence: number, nowMs: MonoMs): void {
    this.lastSequence = sequence;
    this.deps.audit.onSent(sequence, this.deps.spans?.current ?? null);
    if (this.deps.server.statistics.slowLog.remembers(nowMs)) this.remember(sequence);
  }

  onReply(sequence: number | null, bytes: Uint8Array, start: number): void {
    this.deps.audit.onReply(sequence, bytes, start);
    if (sequence === null) return;
    this.deps.spans?.end(sequence, bytes, start);
    if (this.remembered?.delete(sequence) === true && this.remembered.size === 0) this.remembered = null;
  }

  private remember(sequence: number): void {
    const remembered = (this.remembered ??= new Map<number, readonly string[]>());
    if (remembered.size < REMEMBERED_MAX) remembered.set(sequence, shortArguments(this.deps.args));
  }

  onLongCommand(row: number, sequence: number, durationMs: number): void {
    const { server, args } = this.deps;
    const spec = server.commands[row] as CommandSpec;
    if (!server.statistics.onLongCommand(spec, durationMs)) return;
    const last = sequence === this.lastSequence ? args.lastCommand : null;
    this.list(spec, durationMs, this.remembered?.get(sequence) ?? (last && shortArguments(last)));
  }

  /** The command at hand was answered at once, and took long all the same. `row`: -1 when it is not in the table. */
  onLongCommandAtHand(row: number, durationMs: number): void {
    const { server, args } = this.deps;
    const spec = server.commands[row];
    if (spec !== undefined && server.statistics.onLongCommand(spec, durationMs))
      this.list(spec, durationMs, shortArguments(args));
  }

  private list({ name }: CommandSpec, durationMs: number, args: readonly string[] | null): void {
    const { server, client, source } = this.deps;
    const from = { address: source.remoteAddress, clientName: client.name, user: client.userName };
    server.statistics.listSlowCommand(name, args, durationMs, { protocol: 'resp', ...from });
  }

  /** Administrators' commands are not told, as in Redis. Scripts are: there, `skip_monitor` only means that EVAL tells of itself. */
  tellMonitors({ flags }: Command): void {
    const { server, client, source, args } = this.deps;
    if (flags.includes('admin')) return;
    server.monitors.onCommand(`${client.database} ${source.remoteAddress}`, quotedArguments(args));
  }
}
