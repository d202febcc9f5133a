/**
 * Backup files: the golden sample is readable, and every flipped bit is detected. The sample has an encrypted and an
 * unencrypted archive, each with one shard, one later cut, and all their files.
 */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { compressor, crc32, createSha1, openColdStore } from '../../../../src/adapters/disk/backup/index.js';
import { ByteWriter } from '../../../../src/foundation/base/index.js';
import { asChunks, joinChunks } from '../../../../src/operations/backups/chunk-reader.js';
import { chooseCut, openCut } from '../../../../src/operations/backups/cuts.js';
import { BackupKey } from '../../../../src/operations/backups/encryption.js';
import {
  decodeManifest,
  encodeManifest,
  type Manifest,
} from '../../../../src/operations/backups/manifest.js';
import { readShard } from '../../../../src/operations/backups/shard-content.js';
import { chooseManifest, keyFor, readMeta, Target } from '../../../../src/operations/backups/target.js';
import {
  ENTRY_RECORD_HEAD_BYTES,
  putEntryRecord,
  readEntryRecordHead,
} from '../../../../src/replication/codec/index.js';
import { META_BACKUP } from '../../../../src/foundation/ports/index.js';
import { MemoryStore } from '../../../support/memory-store.js';

const SECRET = 'the key of the sample';
const GOLDEN = JSON.parse(readFileSync('test/golden/backup-v19.json', 'utf8')) as Record<
  'plain' | 'encrypted',
  Record<string, string>
>;
const CONTENT = ['0 changed new', '0 kept 1 until 4102444800000', '3 other 2', 'rebalance manual'];

function storeOf(sample: keyof typeof GOLDEN): MemoryStore {
  const store = new MemoryStore();
  for (const [name, hex] of Object.entries(GOLDEN[sample])) store.files.set(name, Buffer.from(hex, 'hex'));
  return store;
}

async function open(store: MemoryStore): Promise<{ target: Target; manifest: Manifest }> {
  const adapters = { openStore: () => Promise.resolve(store), crc32, compressor, createSha1, openColdStore };
  const target = await Target.open({ loadBackupAdapters: () => Promise.resolve(adapters) }, 'backups');
  return { target, manifest: chooseManifest(target, await target.catalog(), undefined, () => undefined) };
}

async function contentOf(store: MemoryStore, key: BackupKey | null): Promise<string[]> {
  const { target } = await open(store);
  const catalog = await target.catalog();
  const manifest = await openCut(
    target,
    catalog,
    chooseCut(target, catalog, {}, () => undefined),
    key,
  );
  const { settings } = await readMeta(target, manifest, key);
  const lines = settings.map(({ name, value }) => `${name} ${value}`);
  const text = (bytes: Uint8Array, start: number, end: number): string =>
    Buffer.from(bytes.subarray(start, end)).toString();
  for (const shard of manifest.shards) {
    await readShard(target, shard, key, {
      onKey: (database, expiryMs, { keyBytes, keyStart, keyEnd, valueBytes, valueStart, valueEnd }) => {
        const until = expiryMs === 0 ? '' : ` until ${expiryMs}`;
        lines.push(
          `${database} ${text(keyBytes, keyStart, keyEnd)} ${text(valueBytes, valueStart, valueEnd)}${until}`,
        );
      },
      onPause: () => undefined,
    });
  }
  return lines.sort();
}

it.each(['plain', 'encrypted'] as const)(
  'H6 the %s sample is read, and not with any one bit flipped',
  async (sample) => {
    const store = storeOf(sample);
    const key = keyFor((await open(store)).manifest, sample === 'plain' ? null : SECRET);
    expect(await contentOf(store, key)).toEqual(CONTENT);
    const unnoticed: string[] = [];
    for (const [name, bytes] of [...store.files]) {
      for (let at = 0; at < bytes.length; at++) {
        // Flip every bit of the unencrypted sample, and one bit per byte of the encrypted sample.
        for (let bit = key === null ? 0 : at % 8, left = key === null ? 8 : 1; left > 0; bit++, left--) {
          store.files.set(name, bytes.with(at, (bytes[at] ?? 0) ^ (1 << bit)));
          const code = await contentOf(store, key).then(String, (error: { code?: string }) => error.code);
          if (code !== 'BAD_BACKUP') unnoticed.push(`${name}, byte ${at}: ${code}`);
        }
      }
      store.files.set(name, bytes);
    }
    expect(unnoticed).toEqual([]);
  },
);

it('this build writes the bytes of the sample', async () => {
  const store = storeOf('plain');
  const { target, manifest } = await open(store);
  const stored = (ending: string): Buffer => Buffer.from(store.files.get(store.find(ending)) ?? []);
  expect(Buffer.from(encodeManifest(manifest, crc32))).toEqual(stored('manifest.json'));
  expect(Buffer.from(META_BACKUP.encode(await readMeta(target, manifest, null)))).toEqual(stored('meta'));
  const cut = decodeManifest(store.find('.cut'), stored('.cut'), crc32);
  expect(Buffer.from(encodeManifest(cut, crc32))).toEqual(stored('.cut'));
  const records = compressor.decompress(stored('.log'), cut.shards[0]?.log[0]?.plainBytes ?? 0);
  const w = new ByteWriter();
  while (w.length < records.length) {
    const { index, term, length } = readEntryRecordHead(records.subarray(w.length));
    const start = w.length + ENTRY_RECORD_HEAD_BYTES;
    putEntryRecord(w, index, term, records.subarray(start, start + length));
  }
  expect(Buffer.from(w.view())).toEqual(Buffer.from(records));
});

it('a backup in an older format is rejected with advice to export and import, and is left unchanged', async () => {
  const store = storeOf('plain');
  const { manifest } = await open(store);
  store.files.set(store.find('manifest.json'), encodeManifest({ ...manifest, format: 2 }, crc32));
  const before = structuredClone(store.files);
  await expect(open(store)).rejects.toMatchObject({
    code: 'UNSUPPORTED_VERSION',
    message: expect.stringMatching(/quorate export.*quorate import/),
  });
  expect(structuredClone(store.files)).toEqual(before);
});

it('a manifest that names a file outside of its target is rejected', async () => {
  const store = storeOf('plain');
  const { manifest } = await open(store);
  const meta = { ...manifest.meta, name: '../../etc/passwd' };
  store.files.set(store.find('manifest.json'), encodeManifest({ ...manifest, meta }, crc32));
  await expect(open(store)).rejects.toThrow('is not a backup manifest');
});

it('a backup of 0.1.0 whose key file had a byte order mark opens with that file', async () => {
  const { manifest } = await open(storeOf('encrypted'));
  const secret = `\ufeff${SECRET} `;
  const key = new BackupKey(secret, manifest.encryption?.salt);
  const hmac = key.sign(JSON.stringify({ ...manifest, encryption: undefined }));
  const signed = { ...manifest, encryption: { ...manifest.encryption!, hmac } };
  expect(keyFor(signed, secret)?.sign('text')).toBe(key.sign('text'));
});

it('H8 a modified encrypted backup is rejected, even with matching CRCs', async () => {
  const { manifest } = await open(storeOf('encrypted'));
  expect(() => keyFor({ ...manifest, cutMs: 1 }, SECRET)).toThrow('its manifest was modified');
  const store = storeOf('encrypted');
  const name = store.find('.cut');
  const cut = decodeManifest(name, store.files.get(name) ?? new Uint8Array(), crc32);
  store.files.set(name, encodeManifest({ ...cut, shards: manifest.shards }, crc32));
  await expect(contentOf(store, keyFor(manifest, SECRET))).rejects.toThrow("doesn't match its signature");

  const key = new BackupKey(SECRET);
  const segment = 65_536 + 16;
  const decrypt = (name: string, ...parts: Uint8Array[]): Promise<Uint8Array> =>
    joinChunks(key.decrypt(name, asChunks(Buffer.concat(parts))));
  for (const length of [0, 65_536, 65_537]) {
    const sealed = await joinChunks(key.encrypt('a', asChunks(new Uint8Array(length))));
    expect((await decrypt('a', sealed)).length).toBe(length);
  }
  const sealed = await joinChunks(key.encrypt('a', asChunks(new Uint8Array(3 * 65_536))));
  const salt = sealed.subarray(0, 16);
  const part = (number: number): Uint8Array =>
    sealed.subarray(16 + number * segment, 16 + (number + 1) * segment);
  await expect(decrypt('b', sealed)).rejects.toThrow('failed authentication');
  await expect(decrypt('a', salt, part(0), part(1))).rejects.toThrow('failed authentication');
  await expect(decrypt('a', salt, part(1), part(0), part(2))).rejects.toThrow('failed authentication');
});
