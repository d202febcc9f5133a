/**
 * Encrypts the values in the log's stores and in the cold tier. The stores' keys hold only numbers and fixed names. A
 * value that isn't authentic is read as empty, so that it fails the caller's checks like any other corrupt record.
 */
import { assert, ByteWriter, concatBytes, EMPTY_BYTES, encodeUtf8 } from '../../../foundation/base/index.js';
import { ENCRYPTION_OVERHEAD_BYTES, type RecordCipher } from '../../codec/index.js';
import type {
  ColdDisk,
  ColdWrite,
  OrderedStore,
  StoreBatch,
  StoreRecord,
  Timers,
} from '../../../foundation/ports/index.js';
import { StorageError } from '../errors.js';

/** A value is bound to its key and to the name of its store. */
function contextOf(path: string, key: Uint8Array): Uint8Array {
  return concatBytes([encodeUtf8(`${path.slice(path.lastIndexOf('/') + 1)}/`), key]);
}

export function decryptRecord(cipher: RecordCipher, path: string, { key, value }: StoreRecord): StoreRecord {
  const plain = cipher.decrypt(contextOf(path, key), value);
  return { key, value: plain ?? (cipher.acceptsPlaintext ? value : EMPTY_BYTES) };
}

export function encryptStore(store: OrderedStore, path: string, cipher: RecordCipher): OrderedStore {
  const scratch = new ByteWriter(1024);
  const encrypt = (key: Uint8Array, value: Uint8Array): Uint8Array => {
    scratch.reserve(value.length + ENCRYPTION_OVERHEAD_BYTES);
    return cipher.encrypt(contextOf(path, key), value, scratch.buffer);
  };
  return {
    batch: () => new EncryptingBatch(store.batch(), encrypt),
    write(batch, sync, done) {
      assert(batch instanceof EncryptingBatch, 'the batch belongs to another store');
      store.write(batch.inner, sync, done);
    },
    scan: (range, done) =>
      store.scan(range, (error, records) =>
        done(
          error,
          records.map((record) => decryptRecord(cipher, path, record)),
        ),
      ),
    compact: (done) => store.compact(done),
    close: (done) => store.close(done),
  };
}

class EncryptingBatch implements StoreBatch {
  constructor(
    readonly inner: StoreBatch,
    private readonly encrypt: (key: Uint8Array, value: Uint8Array) => Uint8Array,
  ) {}

  get length(): number {
    return this.inner.length;
  }

  put(key: Uint8Array, value: Uint8Array): void {
    this.inner.put(key, this.encrypt(key, value));
  }

  del(key: Uint8Array): void {
    this.inner.del(key);
  }
}

/** Encrypting this many small records takes about two milliseconds. */
const COLD_RECORDS_PER_TURN = 256;

/** The cold tier is empty after each start, so it never has plaintext. */
export function encryptColdDisk(disk: ColdDisk, cipher: RecordCipher, timers: Timers): ColdDisk {
  let isClosed = false;
  return {
    get(key) {
      const record = disk.get(key);
      return record && (cipher.decrypt(key, record) ?? EMPTY_BYTES);
    },
    write(writes, done) {
      const encrypted: ColdWrite[] = [];
      const encryptSome = (): void => {
        if (isClosed) return done(new StorageError('CLOSED', 'the cold tier is closed'));
        for (const { key, value } of writes.slice(encrypted.length, encrypted.length + COLD_RECORDS_PER_TURN))
          encrypted.push({ key, value: value && cipher.encrypt(key, value) });
        if (encrypted.length < writes.length) timers.soon(encryptSome);
        else disk.write(encrypted, done);
      };
      encryptSome();
    },
    clear: (gte, lt, done) => disk.clear(gte, lt, done),
    rewrite: (done) => disk.rewrite(done),
    close(done) {
      isClosed = true;
      disk.close(done);
    },
  };
}
