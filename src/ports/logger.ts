/** Structured logs. `event` is a short stable phrase; facts go into `fields`, with units in their names. */

/** From the lowest to the highest. */
export const LOG_LEVELS = ['debug', 'info', 'warn', 'error'] as const;
export type LogLevel = (typeof LOG_LEVELS)[number];

/** The values of the field `component`, which a part of a node binds with `child` (docs/operations/logs.md). Without one it is `node`. */
export const LOG_COMPONENTS = [
  'node',
  'cluster',
  'raft',
  'storage',
  'links',
  'clients',
  'coordinator',
  'backup',
  'request',
  'statistics',
] as const;
export type LogComponent = (typeof LOG_COMPONENTS)[number];

/** A client's key may stand only in the field `key`, which is redacted by the setting `logKeys`. */
export type LogFields = Readonly<Record<string, unknown>>;

export interface Logger {
  debug(event: string, fields?: LogFields): void;
  info(event: string, fields?: LogFields): void;
  warn(event: string, fields?: LogFields): void;
  error(event: string, fields?: LogFields): void;
  child(fields: LogFields): Logger;
}
