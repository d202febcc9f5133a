/** What the `wide` suite measures: a case is one piece of application work, done on Redis and through Quorate's interfaces. */
import type { Clients } from './clients.js';

export const INTERFACES = ['resp', 'proxy', 'sdk', 'grpc', 'http', 'adapter', 'cli'] as const;
export type Interface = (typeof INTERFACES)[number];

/** Does the work once. A result that is null, undefined or an empty list fails the row, because a miss is too cheap. */
export type Operation = () => Promise<unknown>;

/** Writes the data that the work needs, into an empty server. */
export type Prepare = (clients: Clients, size: number) => Operation | Promise<Operation>;

export interface Case {
  readonly name: string;
  /** What a size counts, such as `B` or `members`. */
  readonly unit: string;
  /** A small input, and a large one if the work has one. */
  readonly sizes: readonly number[];
  /** The operations in flight, for each size. The last number also applies to further sizes. */
  readonly callers: readonly number[];
  readonly redis: Prepare;
  readonly quorate: Partial<Record<Interface, Prepare>>;
}
