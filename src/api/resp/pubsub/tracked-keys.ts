/**
 * Which clients have read which keys, so that they are told when one changes. The table is bounded: when it is full, the key
 * that is in it for longest leaves, and its clients are told that it has changed.
 */
import type { TrackingClient } from './tracking-client.js';

/** What an entry takes besides its key: places in maps, and a string's head. */
const ENTRY_BYTES = 120;

export class TrackedKeys {
  bytes = 0;
  /** Pairs of a key and a client. */
  pairCount = 0;
  /** Most keys have one client, which needs no set. */
  private readonly clients = new Map<string, TrackingClient | Set<TrackingClient>>();

  constructor(private readonly bytesMax: number) {}

  get count(): number {
    return this.clients.size;
  }

  /** Whether a key must leave before another one comes. */
  get isFull(): boolean {
    return this.bytes > this.bytesMax;
  }

  add(key: string, client: TrackingClient): void {
    const present = this.clients.get(key);
    if (present === client || (present instanceof Set && present.has(client))) return;
    this.bytes += ENTRY_BYTES;
    this.pairCount++;
    if (present instanceof Set) present.add(client);
    else if (present !== undefined) this.clients.set(key, new Set([present, client]));
    else {
      this.clients.set(key, client);
      this.bytes += key.length;
    }
  }

  /** Removes a key, and calls `visit` with each of its clients. */
  take(key: string, visit: (client: TrackingClient) => void): void {
    const present = this.clients.get(key);
    if (present === undefined) return;
    this.clients.delete(key);
    const count = present instanceof Set ? present.size : 1;
    this.pairCount -= count;
    this.bytes -= key.length + ENTRY_BYTES * count;
    if (present instanceof Set) present.forEach(visit);
    else visit(present);
  }

  /** Keys may be removed while this is iterated. Starting it is slow after many removals, so use one for all of them. */
  oldestFirst(): Iterable<string> {
    return this.clients.keys();
  }

  clear(): void {
    this.clients.clear();
    this.bytes = this.pairCount = 0;
  }
}
