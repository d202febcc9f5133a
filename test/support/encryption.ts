/** Master keys for tests, which refer to them by number, and a way to look inside an encrypted simulated disk. */
import { aesGcm } from '../../src/adapters/disk/aes-gcm.js';
import { crc32 } from '../../src/adapters/hashes.js';
import { EMPTY_BYTES } from '../../src/foundation/base/index.js';
import { RecordCipher } from '../../src/replication/codec/index.js';
import type { Encryption, Timers } from '../../src/foundation/ports/index.js';
import { decodeKeysFile, type DataKeys } from '../../src/replication/storage/encryption/keys-file.js';
import type { SimDisk } from '../sim/world/disk.js';

export const FIXED_ENTROPY = { bytes: (count: number) => new Uint8Array(count).fill(0xab) };

export function keyNumbered(number: number): Uint8Array {
  return new Uint8Array(new Uint32Array(8).fill(number).buffer);
}

/** Without keys, encryption is off. */
export function encryptionWith(masterKeys: readonly number[], timers: Timers): Encryption | undefined {
  if (masterKeys.length === 0) return undefined;
  return {
    cipher: aesGcm,
    readKeys: (done) => timers.soon(() => done(null, masterKeys.map(keyNumbered))),
  };
}

export function dataKeysOn(disk: SimDisk, masterKeys: readonly number[]): DataKeys | null {
  if (masterKeys.length === 0) return null;
  const master = new RecordCipher(aesGcm, FIXED_ENTROPY, masterKeys.map(keyNumbered));
  return decodeKeysFile(disk.fileBytes('/data/KEYS') ?? EMPTY_BYTES, master, crc32)?.keys ?? null;
}

export function dataCipherOn(disk: SimDisk, masterKeys: readonly number[]): RecordCipher | null {
  const keys = dataKeysOn(disk, masterKeys);
  return (
    keys &&
    Object.assign(new RecordCipher(aesGcm, FIXED_ENTROPY, keys.secrets), {
      acceptsPlaintext: keys.acceptsPlaintext,
    })
  );
}

/** The bytes of every file and of every value in the log's stores. */
export function contentsOf(disk: SimDisk): Buffer {
  const stores = disk.names('/data/log').filter((name) => /^(state|entries-\d+)$/.test(name));
  return Buffer.concat([
    ...disk.filesBelow('/data').map((path) => disk.fileBytes(path) ?? EMPTY_BYTES),
    ...stores.flatMap((name) => disk.storeRecords(`/data/log/${name}`).map(({ value }) => value)),
  ]);
}
