/**
 * A server's log: one JSON object a line by pino, or lines for people (docs/logs.md). They are written synchronously, so that
 * the last line before an exit is not lost. Nothing on the hot path logs.
 *
 * Invariants: the field `key` is redacted before a line exists anywhere. A level that was set at run time has an end. At most
 * `RECENT_CHARACTERS_MAX` of lines are kept.
 */
import { isatty } from 'node:tty';
import { pino, destination } from 'pino';

import { decodeUtf8 } from '../../base/index.js';
import {
  LOG_COMPONENTS,
  LOG_LEVELS,
  type Clock,
  type LogComponent,
  type LogControl,
  type LogFields,
  type Logger,
  type LogLevel,
} from '../../ports/index.js';
import { systemClock } from '../clock.js';
import { textOfLine } from './log-text.js';

const RECENT_CHARACTERS_MAX = 512 * 1024;

export interface PinoLoggerOptions {
  readonly level: LogLevel;
  /** `json` when absent. `auto` is `text` on a terminal. */
  readonly format?: 'auto' | 'json' | 'text';
  /** What is shown of a key; `hide` when absent. */
  readonly keys?: 'hide' | 'prefix' | 'show';
  /** File descriptor; standard output when absent. */
  readonly descriptor?: number;
  /** Added to every line. */
  readonly fields?: LogFields;
  readonly clock?: Clock;
}

export interface ServerLogger extends Logger, LogControl {
  isDebugOn(component: LogComponent): boolean;
}

export function createPinoLogger(options: PinoLoggerOptions): ServerLogger {
  const { clock = systemClock, keys = 'hide' } = options;
  const recent: string[] = [];
  let recentCharacters = 0;
  const print = printerOf(options);
  const write = (line: string): void => {
    recent.push(line.trimEnd());
    recentCharacters += line.length;
    while (recentCharacters > RECENT_CHARACTERS_MAX) recentCharacters -= (recent.shift() ?? '').length + 1;
    print(line);
  };
  const log = pino(
    {
      level: 'debug',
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

  const loggerWith = (bound: LogFields): Logger => {
    const at = (level: LogLevel) => (event: string, fields?: LogFields) => {
      if (LOG_LEVELS.indexOf(level) < LOG_LEVELS.indexOf(levelOf(bound['component'] as string))) return;
      const all = { ...bound, ...fields };
      if (all['key'] !== undefined) all['key'] = shownKey(all['key'], keys);
      log[level](all, event);
    };
    const child = (fields: LogFields): Logger => loggerWith({ ...bound, ...fields });
    return { debug: at('debug'), info: at('info'), warn: at('warn'), error: at('error'), child };
  };

  return {
    ...loggerWith({ component: 'node' }),
    isDebugOn: (component) => levelOf(component) === 'debug',
    setLevel(component, level, forMs) {
      if (level === null) overrides.delete(component);
      else overrides.set(component, { level, untilMs: clock.monoMs() + forMs });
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

function printerOf({ descriptor = 1, format = 'json' }: PinoLoggerOptions): (line: string) => void {
  const sink = destination({ dest: descriptor, sync: true });
  // If the reader of the logs goes away, the node must not end.
  sink.on('error', () => undefined);
  const isTerminal = isatty(descriptor);
  if (format === 'json' || (format === 'auto' && !isTerminal)) return (line) => void sink.write(line);
  const hasColours = isTerminal && !process.env['NO_COLOR'] && process.env['TERM'] !== 'dumb';
  return (line) => void sink.write(textOfLine(JSON.parse(line) as LogFields, hasColours));
}

function shownKey(key: unknown, keys: PinoLoggerOptions['keys']): string {
  const text = key instanceof Uint8Array ? decodeUtf8(key, 0, key.length) : String(key);
  if (keys === 'show') return text;
  return `${keys === 'prefix' ? text.slice(0, text.indexOf(':') + 1) : ''}(hidden)`;
}
