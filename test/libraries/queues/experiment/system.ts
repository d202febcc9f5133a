/** What the queue experiment needs from the servers that it runs against. */
import type { Links } from '../../../../chaos/cluster/links.js';

export const FAULTS = ['kill', 'partition', 'none'] as const;
export type Fault = (typeof FAULTS)[number];

export const NODES = [1, 2, 3] as const;
/** With Redis, a partition lasts longer if Sentinel hasn't promoted a replica by then. */
export const PARTITION_MS = 4_000;

export interface System {
  readonly producerPort: number;
  readonly workerPort: number;
  /**
   * Chooses the victim of a fault; null in a run without faults. The returned function injects the fault, waits until
   * the system is healthy again, and describes the victim.
   */
  readonly prepareFault: ((round: number) => Promise<() => Promise<string>>) | null;
  close(): void;
}

/** Cuts a node off from the other nodes, or reconnects it. Clients still reach it. */
export function changeLinks(links: Links, victim: number, change: 'cut' | 'heal'): void {
  for (const other of NODES.filter((node) => node !== victim)) {
    links[change](victim, other);
    links[change](other, victim);
  }
}
