/**
 * The scripts that a shard stores, so that commands can refer to them by digest (docs/design/data.md#scripts). This
 * is replicated state. It is a cache that is invisible to clients: SCRIPT EXISTS and SCRIPT FLUSH don't touch it.
 *
 * A script is kept for at least `SCRIPT_KEPT_MS` after it is stored or renewed, as measured by the timestamps in the
 * log. Nodes rely on this when they send a command with only the script's digest. After that time, the script may be
 * dropped to free space for another script.
 *
 *   snapshot: 20 bytes digest | u64 renewedMs | u32 length | text
 */
import { ByteWriter, copyBytes, equalBytes, type ByteReader } from '../../../foundation/base/index.js';
import { putDigest, putValue, readDigest, type Script } from '../../protocol/index.js';
import { Digest } from '../../store/index.js';

export const SCRIPT_KEPT_MS = 300_000;
export const STORED_SCRIPTS_MAX = 1024;
export const STORED_SCRIPTS_BYTES_MAX = 4 * 1024 * 1024;

export const SCRIPT_LIMITS = { scriptKeptMs: SCRIPT_KEPT_MS, storedScriptsMax: STORED_SCRIPTS_MAX };

interface StoredScript extends Script {
  readonly renewedMs: number;
  /** A hash over the script's digest and text, for the state hash. */
  readonly hash: { readonly a: number; readonly b: number };
}

export class ScriptTable {
  /** Bytes of all texts. */
  bytes = 0;
  /** The sum of the scripts' hashes, as two 32-bit lanes (see `Digest`). */
  sumA = 0;
  sumB = 0;
  /** Ordered by renewal time. */
  private readonly scripts = new Map<string, StoredScript>();

  constructor(private readonly limits: Readonly<typeof SCRIPT_LIMITS> = SCRIPT_LIMITS) {}

  get(digest: string): Script | undefined {
    return this.scripts.get(digest);
  }

  /**
   * Stores or renews a script. If `text` is null, it can only renew. Returns whether the script is now in the table.
   */
  store(digest: string, text: Uint8Array | null, nowMs: number): boolean {
    const known = this.scripts.get(digest);
    if (known !== undefined) {
      // Compare the texts too, because a client could construct a SHA-1 collision.
      if (text !== null && !equalBytes(text, known.text)) return false;
      this.remove(known);
      this.add({ ...known, renewedMs: nowMs });
      return true;
    }
    if (text === null || !this.makeRoom(text.length, nowMs)) return false;
    this.add(createScript(digest, text, nowMs));
    return true;
  }

  /** Encodes each script, for a snapshot. */
  encode(): Uint8Array[] {
    return Array.from(this.scripts.values(), ({ digest, text, renewedMs }) => {
      const w = new ByteWriter(text.length + 32);
      putDigest(w, digest);
      w.u64(renewedMs);
      putValue(w, text);
      return w.view();
    });
  }

  /**
   * Reads one script that `encode` wrote. Returns false if the script can't have come from a valid table. Throws
   * `ShortBytesError`.
   */
  load(reader: ByteReader): boolean {
    const digest = readDigest(reader);
    const renewedMs = reader.u64();
    const text = reader.bytes(reader.u32());
    if (this.scripts.has(digest) || !this.hasRoom(text.length)) return false;
    this.add(createScript(digest, text, renewedMs));
    return true;
  }

  private hasRoom(bytes: number): boolean {
    return this.scripts.size < this.limits.storedScriptsMax && this.bytes + bytes <= STORED_SCRIPTS_BYTES_MAX;
  }

  private makeRoom(bytes: number, nowMs: number): boolean {
    for (const oldest of this.scripts.values()) {
      if (this.hasRoom(bytes) || oldest.renewedMs + this.limits.scriptKeptMs > nowMs) break;
      this.remove(oldest);
    }
    return this.hasRoom(bytes);
  }

  private add(script: StoredScript): void {
    this.scripts.set(script.digest, script);
    this.count(script, 1);
  }

  private remove(script: StoredScript): void {
    this.scripts.delete(script.digest);
    this.count(script, -1);
  }

  private count({ text, hash, renewedMs }: StoredScript, change: 1 | -1): void {
    const digest = new Digest();
    digest.begin();
    digest.word(hash.a);
    digest.word(hash.b);
    digest.integer(renewedMs);
    digest.end();
    this.bytes += change * text.length;
    this.sumA = (this.sumA + change * digest.a) | 0;
    this.sumB = (this.sumB + change * digest.b) | 0;
  }
}

function createScript(digest: string, text: Uint8Array, renewedMs: number): StoredScript {
  const hash = new Digest();
  hash.begin();
  for (let i = 0; i < digest.length; i++) hash.word(digest.charCodeAt(i));
  hash.bytes(text, 0, text.length);
  hash.end();
  return { digest, text: copyBytes(text), renewedMs, hash: { a: hash.a, b: hash.b } };
}
