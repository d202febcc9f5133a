/** Structured logging. `event` is a short, stable phrase. Details go into `fields`, whose names include their units. */

/** Ordered from least to most severe. */
export const LOG_LEVELS = ['trace', 'debug', 'info', 'warn', 'error'] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

/**
 * The values of the `component` field, which a module sets with `child` (docs/operations/logs.md). The default is
 * `node`.
 */
export const LOG_COMPONENTS = [
  'node',
  'cluster',
  'raft',
  'storage',
  'links',
  'clients',
  'coordinator',
  'request',
  'statistics',
] as const;
export type LogComponent = (typeof LOG_COMPONENTS)[number];

/** A client's key may appear only in the `key` field, which is redacted according to the `logKeys` setting. */
export type LogFields = Readonly<Record<string, unknown>>;

/**
 * A component's `trace` level (docs/design/cluster.md#traces-and-logs). Test `isOn` before building a line's fields, so
 * that a hot path does no other work while the level is off. Fields may hold numbers, names that the node has chosen, a
 * client's address and user, and `key`. They never hold other bytes that a client sent, or an error message.
 */
export interface TraceLog {
  readonly isOn: boolean;
  /** Beyond the component's rate limit, the line is only counted. */
  write(event: string, fields: LogFields): void;
}

export const NO_TRACE: TraceLog = { isOn: false, write: () => undefined };

export interface Logger {
  /** Absent if the levels can't be changed at run time. */
  readonly trace?: TraceLog;
  debug(event: string, fields?: LogFields): void;
  info(event: string, fields?: LogFields): void;
  warn(event: string, fields?: LogFields): void;
  error(event: string, fields?: LogFields): void;
  child(fields: LogFields): Logger;
}
