/** Structured logging. `event` is a short, stable phrase. Details go into `fields`, whose names include their units. */

/** Ordered from least to most severe. */
export const LOG_LEVELS = ['debug', 'info', 'warn', 'error'] as const;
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

export interface Logger {
  debug(event: string, fields?: LogFields): void;
  info(event: string, fields?: LogFields): void;
  warn(event: string, fields?: LogFields): void;
  error(event: string, fields?: LogFields): void;
  child(fields: LogFields): Logger;
}
