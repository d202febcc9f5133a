/** What the queue experiment needs from the servers that it runs against. */

export const FAULTS = ['kill', 'partition', 'none'] as const;
export type Fault = (typeof FAULTS)[number];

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
