/**
 * Holds a shard's cold keys (those moved from memory to disk) while a restore replays the shard's log. The store is a
 * single append-only file. The file is created on the first write and unlinked immediately, so that the OS frees it
 * even after a crash. Records are encrypted with a key that exists only in memory, and their offset is the nonce.
 */
import { randomBytes, randomUUID } from 'node:crypto';
import { closeSync, openSync, readSync, unlinkSync, writeSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';

import { QuorateError, readU32, writeU32 } from '../../../foundation/base/index.js';
import {
  CIPHER_KEY_BYTES,
  CIPHER_NONCE_BYTES,
  CIPHER_TAG_BYTES,
  type ColdSpace,
  type ColdStore,
} from '../../../foundation/ports/index.js';
import { aesGcm } from '../aes-gcm.js';

/** The records' offsets are spread over this many maps, because one `Map` holds at most 2^24 entries. */
const MAP_COUNT = 64;
const LENGTH_BYTES = 4;

export function openColdStore(): ScratchColdStore {
  return new ScratchColdStore(os.tmpdir());
}

export class ScratchColdStore implements ColdStore {
  private file: number | null = null;
  private bytes = 0;
  private readonly length = new Uint8Array(LENGTH_BYTES);
  readonly #key = randomBytes(CIPHER_KEY_BYTES);

  constructor(private readonly directory: string) {}

  createSpace(): ColdSpace {
    let maps: (Map<number, number> | undefined)[] = [];
    const offsetsOf = (id: number): Map<number, number> => (maps[id % MAP_COUNT] ??= new Map());
    return {
      get: (id) => this.read(offsetsOf(id).get(id) ?? this.fail('a record is missing')),
      put: (id, bytes) => void offsetsOf(id).set(id, this.append(bytes)),
      delete: (id) => void offsetsOf(id).delete(id),
      drop: () => void (maps = []),
      reportCorruption: (what) => this.fail(what),
    };
  }

  mustWait(): boolean {
    return false;
  }

  close(): void {
    if (this.file !== null) closeSync(this.file);
    this.file = null;
  }

  /** Returns the record's offset. */
  private append(record: Uint8Array): number {
    const offset = this.bytes;
    writeU32(this.length, 0, record.length);
    const bytes = Buffer.concat([this.length], LENGTH_BYTES + record.length + CIPHER_TAG_BYTES);
    aesGcm.encrypt(this.#key, nonceOf(offset), this.length, record, bytes.subarray(LENGTH_BYTES));
    this.bytes += bytes.length;
    try {
      this.file ??= this.create();
      for (let at = 0; at < bytes.length;)
        at += writeSync(this.file, bytes, at, bytes.length - at, offset + at);
    } catch (error) {
      this.fail((error as Error).message);
    }
    return offset;
  }

  private create(): number {
    const name = path.join(this.directory, `quorate-cold-${randomUUID()}.tmp`);
    const file = openSync(name, 'wx+', 0o600);
    unlinkSync(name);
    return file;
  }

  private read(offset: number): Uint8Array {
    const length = readU32(this.fill(this.length, offset), 0);
    const record = this.fill(new Uint8Array(length + CIPHER_TAG_BYTES), offset + LENGTH_BYTES);
    return (
      aesGcm.decrypt(this.#key, nonceOf(offset), this.length, record) ?? this.fail('a record is corrupt')
    );
  }

  private fill(into: Uint8Array, offset: number): Uint8Array {
    if (readSync(this.file ?? -1, into, 0, into.length, offset) < into.length)
      this.fail('the file is truncated');
    return into;
  }

  private fail(what: string): never {
    throw new QuorateError(
      'REJECTED',
      `can't use the temporary file for cold keys in ${this.directory}: ${what}`,
      {
        next: "free up enough space there for one shard's cold keys; TMPDIR selects the directory",
      },
    );
  }
}

function nonceOf(offset: number): Uint8Array {
  const nonce = Buffer.alloc(CIPHER_NONCE_BYTES);
  nonce.writeDoubleBE(offset);
  return nonce;
}
