/**
 * Tells of single requests: in the log while the component `request` is at `debug`, and to an administrator who traces a client.
 * The tracer follows these requests as it follows sampled ones, and a trace's id is the correlation id.
 *
 * Invariants: at most `CLIENTS_MAX` clients are traced, each with at most `COMMANDS_MAX` commands that were not fetched. A trace
 * ends `LEASE_MS` after it was last fetched. Its commands and their keys never get into the log.
 */
import type { MonoMs } from '../../base/index.js';
import type { Clock, Logger, TracedCommand, TracedCommands } from '../../ports/index.js';
import type { ServerLogger } from './pino-logger.js';
import type { EndedRequest, RequestWatcher } from './tracer.js';

const CLIENTS_MAX = 8;
export const COMMANDS_MAX = 1_000;
export const LEASE_MS = 10_000;

interface ClientTrace {
  untilMs: MonoMs;
  commands: TracedCommand[];
  /** Commands that have begun since the last fetch. */
  begun: number;
}

export class RequestLog implements RequestWatcher {
  private readonly traces = new Map<string, ClientTrace>();
  private readonly logger: Logger;

  constructor(
    private readonly log: Pick<ServerLogger, 'child' | 'isDebugOn'>,
    private readonly clock: Clock,
  ) {
    this.logger = log.child({ component: 'request' });
  }

  get logsRequests(): boolean {
    return this.log.isDebugOn('request');
  }

  tracesNextOf(client: string): boolean {
    const trace = this.traceOf(client);
    return trace !== undefined && trace.begun++ < COMMANDS_MAX;
  }

  onEnded({ span, client, key, stages, isTraced }: EndedRequest): void {
    const { traceId: correlationId, name: command, error, attributes } = span;
    const durationMicros = Math.round(1000 * (span.endMs - span.startMs));
    this.logger.debug(client === null ? 'forwarded request' : 'request', {
      correlationId,
      ...(client === null
        ? { shard: attributes['quorate.shard'] }
        : { protocol: attributes['quorate.protocol'], client, command, key: key ?? undefined }),
      durationMicros,
      error: error ?? undefined,
      stages,
    });
    const trace = isTraced && client !== null ? this.traceOf(client) : undefined;
    if (client === null || trace === undefined || trace.commands.length === COMMANDS_MAX) return;
    trace.commands.push({
      atMs: this.clock.wallMs(),
      correlationId,
      address: client,
      command,
      key: key ?? new Uint8Array(0),
      isHidden: false,
      durationMicros,
      error: error ?? '',
      stages,
    });
  }

  /** See `Diagnostics.traceClient`. */
  traceClient(address: string): TracedCommands | null {
    this.dropEnded();
    const last = this.traces.get(address);
    if (last === undefined && this.traces.size === CLIENTS_MAX) return null;
    this.traces.set(address, { untilMs: this.clock.monoMs() + LEASE_MS, commands: [], begun: 0 });
    return { commands: last?.commands ?? [], skipped: Math.max(0, (last?.begun ?? 0) - COMMANDS_MAX) };
  }

  private traceOf(client: string): ClientTrace | undefined {
    if (this.traces.size === 0) return undefined;
    this.dropEnded();
    return this.traces.get(client) ?? this.traces.get(client.slice(0, client.lastIndexOf(':')));
  }

  private dropEnded(): void {
    const nowMs = this.clock.monoMs();
    for (const [address, { untilMs }] of this.traces) if (nowMs >= untilMs) this.traces.delete(address);
  }
}
