/**
 * A node's cache of compiled scripts, shared by all of its shards. The cache's contents never affect a request's
 * result, or how much work the request is charged for (shard/compute/work-budget.ts).
 */
import { copyBytes, equalBytes } from '../../../foundation/base/index.js';
import type { CreateSha1 } from '../../../foundation/ports/index.js';
import type { Script } from '../../protocol/index.js';
import { compileScript, type CompiledScript } from '../../lua/index.js';

/** The memory overhead of an entry, in addition to its text and code. */
const ENTRY_BYTES = 1024;

interface Entry {
  readonly text: Uint8Array;
  readonly compiled: CompiledScript;
  /**
   * The `Script` objects whose text has already been found equal to `text`. SHA-1 collisions can be constructed, so an
   * equal digest isn't enough.
   */
  readonly verified: WeakSet<Script>;
  /** Whether the entry was used since the last eviction pass. */
  isUsed: boolean;
}

export class CompiledScripts {
  /** The number of cache misses, each of which compiled a script. */
  missCount = 0;
  /** Keyed by digest, oldest first. */
  private readonly entries = new Map<string, Entry>();
  /** The memory of the cached scripts. */
  bytes = 0;
  /** A small node lowers it. */
  bytesMax = 64 * 1024 * 1024;

  constructor(readonly createSha1: CreateSha1) {}

  /** Returns the compiled script, or the error message if it doesn't compile. */
  get(script: Script): CompiledScript | string {
    const { digest, text } = script;
    const known = this.entries.get(digest);
    if (known !== undefined) {
      known.isUsed = true;
      if (known.verified.has(script)) return known.compiled;
      if (equalBytes(known.text, text)) {
        known.verified.add(script);
        return known.compiled;
      }
    }
    this.missCount++;
    const compiled = compileScript(text, Uint8Array.from(digest, (byte) => byte.charCodeAt(0)).toHex());
    if (known === undefined && typeof compiled !== 'string')
      this.add(digest, { text: copyBytes(text), compiled, verified: new WeakSet(), isUsed: false });
    return compiled;
  }

  clear(): void {
    this.entries.clear();
    this.bytes = 0;
  }

  /** Evicts with the second-chance policy, so that one-off scripts don't displace frequently used scripts. */
  private add(digest: string, added: Entry): void {
    const { entries } = this;
    this.bytes += bytesOf(added);
    for (const [oldDigest, old] of entries) {
      if (this.bytes <= this.bytesMax) break;
      entries.delete(oldDigest);
      if (old.isUsed) entries.set(oldDigest, old);
      else this.bytes -= bytesOf(old);
      old.isUsed = false;
    }
    entries.set(digest, added);
  }
}

function bytesOf({ text, compiled }: Entry): number {
  return ENTRY_BYTES + text.length + compiled.memoryBytes;
}
