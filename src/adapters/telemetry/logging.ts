/**
 * A server's log, as either one JSON object per line (pino) or human-readable lines (docs/operations/logs.md). Lines
 * are written synchronously, so that the last line before an exit isn't lost. Hot paths log only at the
 * `trace` level.
 *
 * Invariants: the `key` field is redacted before a line is formatted. A level that is set at runtime always expires. At
 * most `RECENT_CHARACTERS_MAX` characters of recent lines are kept. A component writes at most
 * `LINES_PER_SECOND_MAX` debug lines per second, and as many trace lines.
 */
import { isatty } from 'node:tty';
import { pino, destination } from 'pino';
import { decodeUtf8, shownKeyName, type MonoMs } from '../../foundation/base/index.js';
import {
  LOG_COMPONENTS,
  LOG_LEVELS,
  NO_TRACE,
  type Clock,
  type LogComponent,
  type LogControl,
  type LogFields,
  type Logger,
  type LogLevel,
  type Timers,
  type TracedCommand,
  type TracedCommands,
  type TraceLog,
} from '../../foundation/ports/index.js';
import { systemClock, systemTimers } from '../system.js';
import type { EndedRequest, RequestWatcher } from './tracer.js';

const RECENT_CHARACTERS_MAX = 512 * 1024;
const KEY_BYTES_SHOWN_MAX = 256;
/** Each line blocks the event loop until it is written, so an unlimited rate could stall a busy node. */
export const LINES_PER_SECOND_MAX = 200;

export interface PinoLoggerOptions {
  readonly level: Exclude<LogLevel, 'trace'>;
  /** Defaults to `json`. `auto` means `text` on a terminal. */
  readonly format?: 'auto' | 'json' | 'text';
  /** How much of a key to show. Defaults to `hide`. */
  readonly keys?: 'hide' | 'prefix' | 'show';
  /** Whether the node's storage is encrypted. If so, a component at the `trace` level hides keys, whatever `keys` says. */
  readonly isEncrypted?: boolean;
  /** The file descriptor to write to. Defaults to standard output. */
  readonly descriptor?: number;
  /** Added to every line. */
  readonly fields?: LogFields;
  readonly clock?: Clock;
  readonly timers?: Pick<Timers, 'after'>;
}

export interface ServerLogger extends Logger, LogControl {
  isDebugOn(component: LogComponent): boolean;
}

export function createPinoLogger(options: PinoLoggerOptions): ServerLogger {
  const { clock = systemClock, timers = systemTimers, keys = 'hide', isEncrypted = false } = options;
  const recent: string[] = [];
  let recentCharacters = 0;
  const print = printerOf(options);
  const write = (line: string): void => {
    print(line);
    // Within seconds, trace lines would replace the lines that a support bundle needs.
    if (line.startsWith('{"level":"trace"')) return;
    recent.push(line.trimEnd());
    recentCharacters += line.length;
    while (recentCharacters > RECENT_CHARACTERS_MAX) recentCharacters -= (recent.shift() ?? '').length + 1;
  };
  const log = pino(
    {
      level: 'trace',
      base: { ...options.fields },
      messageKey: 'event',
      timestamp: () => `,"time":"${new Date().toISOString()}"`,
      formatters: { level: (label) => ({ level: label }) },
    },
    { write },
  );

  const overrides = new Map<string, { readonly level: LogLevel; readonly untilMs: number }>();
  const levelOf = (component: string): LogLevel => {
    const override = overrides.size === 0 ? undefined : overrides.get(component);
    if (override === undefined) return options.level;
    if (clock.monoMs() < override.untilMs) return override.level;
    overrides.delete(component);
    return options.level;
  };

  const isLogged = (level: LogLevel, component: string): boolean =>
    LOG_LEVELS.indexOf(level) >= LOG_LEVELS.indexOf(levelOf(component));
  const limitsOf = (level: LogLevel): Map<string, LineLimit> =>
    new Map(
      LOG_COMPONENTS.map((component) => {
        const onDropped = (lines: number): void =>
          log[level]({ component, lines, linesPerSecondMax: LINES_PER_SECOND_MAX }, `${level} lines dropped`);
        return [component, new LineLimit(timers, onDropped)];
      }),
    );
  // The levels are counted separately, so that trace lines don't crowd out the rarer debug lines.
  const limits: Partial<Record<LogLevel, Map<string, LineLimit>>> = {
    trace: limitsOf('trace'),
    debug: limitsOf('debug'),
  };
  const writerOf = (level: LogLevel, bound: LogFields) => (event: string, fields?: LogFields) => {
    const component = bound['component'] as string;
    if (!isLogged(level, component) || limits[level]?.get(component)?.admit() === false) return;
    const all = { ...bound, ...fields };
    if (all['key'] !== undefined)
      all['key'] = shownKey(all['key'], isEncrypted && isLogged('trace', component) ? 'hide' : keys);
    log[level](all, event);
  };

  const traces = new Map<string, ExpiringTrace>();
  for (const component of LOG_COMPONENTS) {
    const isWanted = (): boolean => isLogged('trace', component);
    traces.set(component, new ExpiringTrace(timers, isWanted, writerOf('trace', { component })));
  }

  const loggerWith = (bound: LogFields): Logger => {
    const at = (level: LogLevel) => writerOf(level, bound);
    const trace = traces.get(bound['component'] as string) ?? NO_TRACE;
    const child = (fields: LogFields): Logger => loggerWith({ ...bound, ...fields });
    return { trace, debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error'), child };
  };

  return {
    ...loggerWith({ component: 'node' }),
    isDebugOn: (component) => isLogged('debug', component),
    setLevel(component, level, forMs) {
      if (level === null) overrides.delete(component);
      else overrides.set(component, { level, untilMs: clock.monoMs() + forMs });
      traces.get(component)?.onLevelChanged();
    },
    levels: () =>
      LOG_COMPONENTS.map((component) => {
        const level = levelOf(component);
        const endsInMs = Math.ceil((overrides.get(component)?.untilMs ?? 0) - clock.monoMs());
        return { component, level, endsInMs: Math.max(0, endsInMs) };
      }),
    recentLines: () => [...recent],
  };
}

/** Counts the lines in the second that starts with the first of them, and then reports how many were dropped. */
class LineLimit {
  private lines = 0;

  constructor(
    private readonly timers: Pick<Timers, 'after'>,
    private readonly onDropped: (lines: number) => void,
  ) {}

  admit(): boolean {
    if (this.lines === 0) this.timers.after(1000, this.endSecond);
    return ++this.lines <= LINES_PER_SECOND_MAX;
  }

  private readonly endSecond = (): void => {
    if (this.lines > LINES_PER_SECOND_MAX) this.onDropped(this.lines - LINES_PER_SECOND_MAX);
    this.lines = 0;
  };
}

/** While it is on, a timer checks each second whether the level has expired. */
class ExpiringTrace implements TraceLog {
  isOn = false;
  private hasTimer = false;

  constructor(
    private readonly timers: Pick<Timers, 'after'>,
    private readonly isWanted: () => boolean,
    readonly write: TraceLog['write'],
  ) {}

  onLevelChanged(): void {
    this.isOn = this.isWanted();
    if (!this.isOn || this.hasTimer) return;
    this.hasTimer = true;
    this.timers.after(1000, () => {
      this.hasTimer = false;
      this.onLevelChanged();
    });
  }
}

function printerOf({ descriptor = 1, format = 'json' }: PinoLoggerOptions): (line: string) => void {
  const sink = destination({ dest: descriptor, sync: true });
  // The node must not exit if the log's reader goes away.
  sink.on('error', () => undefined);
  const isTerminal = isatty(descriptor);
  if (format === 'json' || (format === 'auto' && !isTerminal)) return (line) => void sink.write(line);
  const hasColors = isTerminal && !process.env['NO_COLOR'] && process.env['TERM'] !== 'dumb';
  return (line) => void sink.write(textOfLine(JSON.parse(line) as LogFields, hasColors));
}

function shownKey(key: unknown, keys: PinoLoggerOptions['keys']): string {
  const text =
    key instanceof Uint8Array ? decodeUtf8(key, 0, Math.min(key.length, KEY_BYTES_SHOWN_MAX)) : String(key);
  return shownKeyName(text, keys ?? 'hide');
}

/** ANSI SGR codes. */
const DIM = 2;
const LEVEL_COLORS: Readonly<Record<string, number>> = { debug: 34, info: 32, warn: 33, error: 31 };
const COMPONENT_WIDTH = 11;

/** Formats a human-readable log line. Pure. Client input can never start a new line or control the terminal. */
export function textOfLine(line: LogFields, hasColors: boolean): string {
  const { time, level, component, event, pid: _, ...fields } = line;
  const paint = (code: number, text: string): string => (hasColors ? `\x1b[${code}m${text}\x1b[0m` : text);
  const words = [
    paint(DIM, String(time)),
    paint(LEVEL_COLORS[String(level)] ?? DIM, String(level).toUpperCase().padEnd(5)),
    paint(DIM, String(component).padEnd(COMPONENT_WIDTH)),
    escaped(String(event)),
    ...Object.entries(fields).map(([name, value]) => paint(DIM, `${name}=`) + textOf(value)),
  ];
  return `${words.join(' ')}\n`;
}

function textOf(value: unknown): string {
  return typeof value === 'string' && /^[\w.:/@-]+$/.test(value) ? value : escaped(JSON.stringify(value));
}

function escaped(text: string): string {
  return text.replace(/\p{Cc}/gu, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

const CLIENTS_MAX = 8;
export const COMMANDS_MAX = 1_000;
export const LEASE_MS = 10_000;

interface ClientTrace {
  untilMs: MonoMs;
  commands: TracedCommand[];
  /** The number of commands that have started since `traceClient` last fetched this trace. */
  begun: number;
}

/**
 * Logs individual requests while the `request` component's log level is `debug` or `trace`. Also collects the requests of any
 * client that an administrator is tracing. In both cases, the tracer (tracer.ts) records a span for the request, as if
 * the request had been sampled. A request's trace id is its correlation id. A line has an error's code, but not its
 * message, which could quote a secret from a mistyped command.
 *
 * Invariants: at most `CLIENTS_MAX` clients are traced, each with at most `COMMANDS_MAX` unfetched commands. A client's
 * trace expires `LEASE_MS` after it was last fetched. Tracing a client never writes its commands or keys to the log.
 */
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
