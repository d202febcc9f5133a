/**
 * This node's most recent access denials on any protocol, as shown by ACL LOG. Identical denials share one entry with a
 * count.
 */
import type { MonoMs } from '../base/index.js';
import type { Clock } from '../ports/index.js';

const ENTRIES_MAX = 128;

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
}

export class AclLog {
  /** Oldest first. */
  private readonly entries = new Map<string, Entry>();

  constructor(private readonly clock: Clock) {}

  add(denial: Denial): void {
    const key = [denial.reason, denial.context, denial.user, denial.object].join(' ');
    const count = (this.entries.get(key)?.count ?? 0) + 1;
    this.entries.delete(key);
    this.entries.set(key, { ...denial, count, atMs: this.clock.monoMs() });
    const [oldest = ''] = this.entries.keys();
    if (this.entries.size > ENTRIES_MAX) this.entries.delete(oldest);
  }

  newest(count: number): Entry[] {
    return [...this.entries.values()].reverse().slice(0, count);
  }

  reset(): void {
    this.entries.clear();
  }
}
