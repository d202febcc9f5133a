/**
 * This node's most recent access denials on any protocol, as shown by ACL LOG. Identical denials share one entry with a
 * count.
 */
import type { MonoMs, WallMs } from '../../foundation/base/index.js';
import type { Clock } from '../../foundation/ports/index.js';

export interface Denial {
  readonly reason: 'auth' | 'command' | 'key' | 'channel';
  readonly context: 'toplevel' | 'multi';
  /** The command, key or channel, with one character per byte. */
  readonly object: string;
  readonly user: string;
  /** The most recently denied client. */
  readonly clientInfo: string;
}

interface Entry extends Denial {
  readonly count: number;
  readonly atMs: MonoMs;
  readonly id: number;
  readonly createdMs: WallMs;
  readonly updatedMs: WallMs;
}

export class AclLog {
  /** Set by CONFIG SET. A lower limit takes effect with the next denial. */
  entriesMax = 128;
  /** The number of denials since the node started. */
  readonly counts: Record<Denial['reason'], number> = { auth: 0, command: 0, key: 0, channel: 0 };
  private nextId = 0;
  /** Oldest first. */
  private readonly entries = new Map<string, Entry>();

  constructor(private readonly clock: Clock) {}

  add(denial: Denial): void {
    const key = [denial.reason, denial.context, denial.user, denial.object].join(' ');
    const updatedMs = Math.floor(this.clock.wallMs());
    const { count, id, createdMs } = this.entries.get(key) ?? {
      count: 0,
      id: this.nextId++,
      createdMs: updatedMs,
    };
    this.counts[denial.reason]++;
    this.entries.delete(key);
    this.entries.set(key, {
      ...denial,
      count: count + 1,
      atMs: this.clock.monoMs(),
      id,
      createdMs,
      updatedMs,
    });
    for (const oldest of this.entries.keys()) {
      if (this.entries.size <= this.entriesMax) break;
      this.entries.delete(oldest);
    }
  }

  newest(count: number): Entry[] {
    return [...this.entries.values()].reverse().slice(0, count);
  }

  reset(): void {
    this.entries.clear();
  }
}
