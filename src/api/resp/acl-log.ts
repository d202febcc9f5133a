/** The latest refusals at this node, as ACL LOG shows them. Equal ones are counted in one entry. */
import type { MonoMs } from '../../base/index.js';

const ENTRIES_MAX = 128;

export interface Denial {
  readonly reason: 'auth' | 'command' | 'key' | 'channel';
  readonly context: 'toplevel' | 'multi';
  /** The command, key or channel, with a character for each byte. */
  readonly object: string;
  readonly user: string;
  /** The client that was refused last, and when. */
  readonly clientInfo: string;
  readonly atMs: MonoMs;
}

export class AclLog {
  /** The oldest first. */
  private readonly entries = new Map<string, Denial & { readonly count: number }>();

  add(denial: Denial): void {
    const key = [denial.reason, denial.context, denial.user, denial.object].join(' ');
    const count = (this.entries.get(key)?.count ?? 0) + 1;
    this.entries.delete(key);
    this.entries.set(key, { ...denial, count });
    const [oldest = ''] = this.entries.keys();
    if (this.entries.size > ENTRIES_MAX) this.entries.delete(oldest);
  }

  newest(count: number): (Denial & { readonly count: number })[] {
    return [...this.entries.values()].reverse().slice(0, count);
  }

  reset(): void {
    this.entries.clear();
  }
}
