/** The most recently used scripts, which are found by digest or by text. A node and the proxy each have one. */
import { equalBytes, hashBytes, RecentTexts } from '../../foundation/base/index.js';
import type { Arguments } from '../../shard/protocol/index.js';

/** Beyond these limits, the least recently used scripts are evicted. */
const SCRIPTS_MAX = 10_000;
const SCRIPTS_BYTES_MAX = 16 * 1024 * 1024;
export const DIGEST_LENGTH = 40;

/** `name` is a script's digest in lowercase hexadecimal. */
export class ScriptCache<Script extends { readonly name: string; readonly text: Uint8Array }> {
  /** Keyed by digest, with the least recently used script first. */
  private readonly scripts = new Map<string, Script>();
  private readonly recentDigests = new RecentTexts(DIGEST_LENGTH);
  /** The same scripts keyed by a cheap hash of their text, to recognize a script without computing its digest. */
  private readonly byHash = new Map<number, Script>();
  /** The last entry in `scripts`, which doesn't need to be moved when it is used again. */
  private newest: Script | null = null;
  private bytes = 0;
  private evicted = 0;

  get figures(): { readonly count: number; readonly bytes: number; readonly evicted: number } {
    return { count: this.scripts.size, bytes: this.bytes, evicted: this.evicted };
  }

  /** With the least recently used script first. */
  list(): Script[] {
    return [...this.scripts.values()];
  }

  peek(name: string): Script | undefined {
    return this.scripts.get(name);
  }

  /** Finds the script with this digest (case-insensitive), and marks it as used. */
  find(digest: string): Script | undefined {
    const script = this.scripts.get(digest) ?? this.scripts.get(digest.toLowerCase());
    return script && this.markUsed(script);
  }

  /** Like `find`, for the digest in argument `at`. */
  findAt(args: Arguments, at: number): Script | undefined {
    const start = args.start(at);
    if (args.end(at) - start !== DIGEST_LENGTH) return undefined;
    return this.find(this.recentDigests.decode(args.bytes, start));
  }

  /** Like `find`, for a text. It may miss a script whose text has the same hash as another's. */
  findText(bytes: Uint8Array, start: number, end: number): Script | undefined {
    const script = this.guess(bytes, start, end);
    const isEqual = script !== undefined && equalBytes(script.text, bytes, 0, end - start, start, end);
    return isEqual ? this.markUsed(script) : undefined;
  }

  /** Returns a script whose text has the same hash and length. */
  guess(bytes: Uint8Array, start: number, end: number): Script | undefined {
    const script = this.byHash.get(hashBytes(bytes, start, end));
    return script?.text.length === end - start ? script : undefined;
  }

  /** Does nothing if there is a script with this digest. */
  add(script: Script): void {
    const { scripts } = this;
    if (scripts.has(script.name)) return;
    scripts.set(script.name, script);
    this.newest = script;
    this.byHash.set(hashBytes(script.text), script);
    this.bytes += script.text.length;
    for (const oldest of scripts.values()) {
      if (scripts.size <= SCRIPTS_MAX && this.bytes <= SCRIPTS_BYTES_MAX) return;
      this.delete(oldest);
      this.evicted++;
    }
  }

  /** Returns false if the script has already been removed or replaced. */
  delete(script: Script): boolean {
    if (this.scripts.get(script.name) !== script) return false;
    this.scripts.delete(script.name);
    this.byHash.delete(hashBytes(script.text));
    this.bytes -= script.text.length;
    return true;
  }

  clear(): void {
    this.scripts.clear();
    this.byHash.clear();
    this.newest = null;
    this.bytes = 0;
  }

  private markUsed(script: Script): Script {
    if (script === this.newest) return script;
    this.scripts.delete(script.name);
    this.scripts.set(script.name, script);
    return (this.newest = script);
  }
}
