/** Encryption at rest in one node's storage (docs/design/security.md#encryption-at-rest). */
import { readFileSync } from 'node:fs';
import * as fc from 'fast-check';
import { describe, expect, it, vi } from 'vitest';

import { aesGcm } from '../../../../src/adapters/disk/aes-gcm.js';
import { crc32 } from '../../../../src/adapters/hashes.js';
import { encodeUtf8, must, Prng, writeU32 } from '../../../../src/foundation/base/index.js';
import {
  decodeJournalHeader,
  findJournalBatches,
  JournalBatchWriter,
  RecordCipher,
} from '../../../../src/replication/codec/index.js';
import type { Entropy, OpenFile } from '../../../../src/foundation/ports/index.js';
import { encryptFiles } from '../../../../src/replication/storage/encryption/encrypted-files.js';
import { encryptStore } from '../../../../src/replication/storage/encryption/encrypted-stores.js';
import { encodeKeysFile } from '../../../../src/replication/storage/encryption/keys-file.js';
import {
  openCheckpoints,
  type CheckpointReceiver,
  type CheckpointStream,
  type LogStore,
  type OldFiles,
} from '../../../../src/replication/storage/index.js';
import { contentsOf, dataKeysOn, FIXED_ENTROPY, keyNumbered } from '../../../support/encryption.js';
import {
  checkpointAt,
  CONFIGURATION,
  fetchAll,
  generationsOf,
  groupOf,
  JOURNAL,
  makeEntries,
  makeNode,
  StorageWorld,
  tamper,
  textOf,
} from './harness.js';

const KEYS = '/data/KEYS';
const CONTEXT = Uint8Array.of(7);
const cipherOf = (...keys: number[]): RecordCipher =>
  new RecordCipher(aesGcm, FIXED_ENTROPY, keys.map(keyNumbered));

function worldWith(...masterKeys: number[]): StorageWorld {
  return Object.assign(new StorageWorld(), { masterKeys });
}

function finishChange(world: StorageWorld, log: LogStore): OldFiles {
  return world.wait<OldFiles>((done) => log.keyring?.finishChange(done));
}

function encryptedNode(): { world: StorageWorld; log: LogStore } {
  const world = worldWith(1);
  const log = makeNode(world);
  finishChange(world, log);
  world.settle(1000);
  return { world, log };
}

function randomBytes(length: number): Uint8Array {
  const prng = new Prng(length);
  return new Uint8Array(length).map(() => prng.below(256));
}

describe('records', () => {
  it('need their key, their context and every bit', () => {
    const record = cipherOf(1).encrypt(CONTEXT, encodeUtf8('abc'));
    const reader = cipherOf(2, 1);
    expect(reader.decrypt(CONTEXT, record)).toEqual(encodeUtf8('abc'));
    expect(cipherOf(2).decrypt(CONTEXT, record)).toBeNull();
    expect(reader.decrypt(Uint8Array.of(8), record)).toBeNull();
    for (let bit = 0; bit < 8 * record.length; bit++) {
      const flipped = record.map((byte, i) => (i === bit >> 3 ? byte ^ (1 << (bit & 7)) : byte));
      expect(
        reader.decrypt(CONTEXT, flipped) ?? reader.decrypt(CONTEXT, record.subarray(0, bit >> 3)),
      ).toBeNull();
    }
  });

  it('get a new salt after 4 GiB', () => {
    const bytes = vi.fn(FIXED_ENTROPY.bytes);
    const cipher = new RecordCipher({ ...aesGcm, encrypt: () => undefined }, { bytes }, [keyNumbered(1)]);
    const buffer = new Uint8Array(2 ** 20 + 44);
    for (let i = 0; i < 4096; i++) cipher.encrypt(CONTEXT, buffer.subarray(44), buffer);
    expect(bytes).toHaveBeenCalledTimes(2);
  });

  it('never reuse a nonce, across crashes, laps of the journal and copies of the directory', ({
    onTestFinished,
  }) => {
    const used: string[] = [];
    const encrypt = aesGcm.encrypt.bind(aesGcm);
    const spy = vi.spyOn(aesGcm, 'encrypt').mockImplementation((key, nonce, ...rest) => {
      used.push(key.toHex() + nonce.toHex());
      encrypt(key, nonce, ...rest);
    });
    onTestFinished(() => spy.mockRestore());
    const { world } = encryptedNode();
    const copy = new StorageWorld().disk;
    world.disk.copyTo(copy);
    const batches = (2 * world.logSizes.journalBytes) / world.logSizes.sectorBytes;
    for (const isCopy of [false, false, true, true]) {
      world.endLife('power');
      if (isCopy) copy.copyTo(world.disk);
      const log = world.open();
      for (let index = 6; index < 6 + batches; index++) {
        log.append(1, makeEntries(index, index));
        world.flush(log);
      }
    }
    expect(used.length).toBeGreaterThan(3 * batches);
    expect(new Set(used).size).toBe(used.length);
  });

  it('match the golden samples', () => {
    const world = worldWith();
    world.open();
    const plain = encodeUtf8('abc');
    const batch = new JournalBatchWriter(Infinity, cipherOf(2));
    batch.clear(1);
    const file = openEncrypted(world, 'create');
    world.do((done) => file.write(0, plain, done));
    world.do((done) =>
      world.disk.openStore(world.owner)('/data/entries-000001', (_, opened) => {
        const store = encryptStore(must(opened, 'store'), '/data/entries-000001', cipherOf(2));
        const puts = store.batch();
        puts.put(CONTEXT, plain);
        store.write(puts, true, done);
      }),
    );
    const keys = encodeKeysFile({ secrets: [keyNumbered(2)], acceptsPlaintext: true }, cipherOf(1), crc32);
    expect(keys).toHaveLength(8192);
    const rotating = { secrets: [keyNumbered(3), keyNumbered(2)], acceptsPlaintext: false };
    const samples = {
      KEYS: keys.subarray(0, 85).toHex(),
      'KEYS during a rotation': encodeKeysFile(rotating, cipherOf(1), crc32).subarray(0, 117).toHex(),
      'journal batch': batch
        .finish({ salt: new Uint8Array(8), sectorBytes: 64, fileBytes: 256 }, 5, 4, crc32)
        .toHex(),
      value: must(world.disk.storeRecords('/data/entries-000001')[0], 'record').value.toHex(),
      file: must(world.disk.fileBytes('/data/file'), 'file').toHex(),
    };
    expect(samples).toEqual(JSON.parse(readFileSync('test/golden/encryption-v1.json', 'utf8')));
  });
});

describe('the log', () => {
  it.each<[string, number[], string, (world: StorageWorld) => void]>([
    ['a wrong key', [2, 3], 'WRONG_KEY', () => undefined],
    ['no key', [], 'WRONG_KEY', () => undefined],
    ['no KEYS file', [1], 'CORRUPT_NODE_RECORD', ({ disk }) => disk.removeFile(KEYS)],
    ['neither', [], 'CORRUPT_NODE_RECORD', ({ disk }) => disk.removeFile(KEYS)],
    [
      'two corrupt copies',
      [1],
      'CORRUPT_NODE_RECORD',
      ({ disk }) => [20, 4116].forEach((at) => disk.corruptFile(KEYS, at)),
    ],
  ])('stays closed and untouched with %s', (_name, masterKeys, code, damage) => {
    const { world } = encryptedNode();
    world.endLife('kill');
    damage(world);
    world.masterKeys = masterKeys;
    const operations: string[] = [];
    world.disk.onSubmit = (what) => void operations.push(what);
    expect(world.openOutcome().error?.code).toBe(code);
    expect(operations).toEqual([
      expect.stringMatching(/^read.*FORMAT/),
      expect.stringMatching(/^read.*KEYS/),
    ]);
  });

  it('opens with a new key, and clears its journal, without space for a second journal', () => {
    const world = worldWith();
    makeNode(world);
    const hasPlaintext = (): boolean => Buffer.from(world.disk.fileBytes(JOURNAL) ?? []).includes('entry 5');
    expect(hasPlaintext()).toBe(true);
    world.masterKeys = [1];
    world.disk.roomBytes = world.logSizes.journalBytes - 1;
    expect(groupOf(world.reopen(), 1)).toMatchObject({ lastIndex: 5, suspect: null });
    expect(hasPlaintext()).toBe(false);
  });

  it('repairs either copy of the data keys', () => {
    const { world } = encryptedNode();
    for (const at of [5, 4096 + 50, 50]) {
      world.disk.corruptFile(KEYS, at);
      expect(groupOf(world.reopen(), 1)).toMatchObject({ lastIndex: 5, suspect: null });
    }
  });

  it('detects a changed batch even if its CRC is right', () => {
    const { world } = encryptedNode();
    const log = world.reopen();
    log.append(1, makeEntries(6, 6));
    world.flush(log);
    world.settle(1000);
    const file = must(world.disk.fileBytes(JOURNAL), 'journal').slice();
    const { changes } = must(
      findJournalBatches(file, must(decodeJournalHeader(file, crc32), 'header'), 0, crc32).at(-1),
      'batch',
    );
    changes[changes.length - 17] = (changes.at(-17) as number) ^ 1;
    writeU32(
      file,
      changes.byteOffset - 24,
      crc32(file.subarray(changes.byteOffset - 20, changes.byteOffset + changes.length)),
    );
    world.disk.overwriteFile(JOURNAL, 0, file);
    expect(groupOf(world.reopen(), 1)).toMatchObject({ lastIndex: 5, suspect: expect.any(String) as string });
  });

  it('rejects valid plaintext once everything is encrypted', () => {
    const [plain, { world }] = [worldWith(), encryptedNode()];
    makeNode(plain);
    for (const each of [plain, world]) each.drain();
    const [path = ''] = generationsOf(world);
    tamper(world, path, (batch) =>
      plain.disk.storeRecords(path).forEach(({ key, value }) => batch.put(key, value)),
    );
    expect(groupOf(world.open(), 1)).toMatchObject({ lastIndex: 0, suspect: expect.any(String) as string });
  });

  it.each([[[]], [[1]]])(
    'keeps what old generations need until they are gone, starting with keys %j',
    (before) => {
      const world = worldWith(...before);
      // A mostly empty generation would be relocated at once.
      world.logSizes = { ...world.logSizes, generationBytes: 64 };
      makeNode(world, 1);
      world.drain();
      world.masterKeys = [2, ...before];
      expect(finishChange(world, world.reopen())).toEqual({ logGenerations: 1, checkpoints: 0 });
      world.masterKeys = [2];
      const log = world.reopen();
      expect(fetchAll(world, log, 1, 5, 6).map(textOf)).toEqual(['entry 5']);
      expect(contentsOf(world.disk).includes('entry 5')).toBe(before.length === 0);
      log.append(1, makeEntries(1, 5));
      world.flush(log);
      world.drain();
      expect(finishChange(world, log)).toEqual({ logGenerations: 0, checkpoints: 0 });
      expect(dataKeysOn(world.disk, [2])).toMatchObject({ secrets: { length: 1 }, acceptsPlaintext: false });
      expect(contentsOf(world.disk).includes('entry 5')).toBe(false);
      expect(groupOf(world.reopen(), 1)).toMatchObject({ lastIndex: 5, suspect: null });
    },
  );
});

function openEncrypted(world: StorageWorld, mode: 'create' | 'update' | 'read'): OpenFile {
  const files = encryptFiles(world.ports.files, cipherOf(2), FIXED_ENTROPY as unknown as Entropy);
  return must(
    world.wait<OpenFile | null>((done) => files.open('/data/file', mode, done)),
    'file',
  );
}

describe('checkpoints', () => {
  const DATA = randomBytes(1_200_000);
  const POINTER = checkpointAt(5);
  const PATH = `/data/checkpoints/g1/${POINTER.file}`;
  const storeOf = (world: StorageWorld, { keyring }: LogStore) =>
    openCheckpoints({ ...world.ports, files: keyring?.checkpointFiles() ?? world.ports.files });

  function write(world: StorageWorld, log: LogStore): void {
    const chunks = Array.from({ length: 10 }, (_, i) => DATA.subarray(i * 7000, (i + 1) * 7000));
    const meta = { group: 1, index: 5, term: 1, configuration: CONFIGURATION, stateHash: '0123456789abcdef' };
    const source = { next: () => chunks.shift() ?? null, release: () => undefined };
    world.do((done) => storeOf(world, log).write(meta, source, done));
  }

  function load(world: StorageWorld, log: LogStore): string | undefined {
    const loader = { push: () => undefined, finish: () => undefined, drop: () => undefined };
    return world.outcome((done) => storeOf(world, log).load(1, POINTER, loader, done)).error?.code;
  }

  it('read back any range, however the writes were divided', async () => {
    const offset = fc.oneof(
      fc.nat(DATA.length),
      fc.nat(73).map((block) => block * 16384),
    );
    const property = fc.property(
      fc.array(fc.tuple(offset, fc.boolean()), { maxLength: 4 }),
      offset,
      offset,
      (cuts, from, length) => {
        const { world } = encryptedNode();
        let [file, size] = [openEncrypted(world, 'create'), 0];
        for (const [end, reopens] of cuts.sort(([a], [b]) => a - b)) {
          if (reopens) file = openEncrypted(world, 'update');
          world.do((done) => file.write(size, DATA.subarray(size, end), done));
          size = end;
        }
        expect(world.wait((done) => file.size(done))).toBe(size);
        for (const [start, count] of [
          [from, length],
          [0, DATA.length],
        ] as const)
          expect(world.wait((done) => file.read(start, new Uint8Array(count), done))).toEqual(
            DATA.subarray(start, Math.min(size, start + count)),
          );
      },
    );
    await fc.assert(property, { numRuns: 40 });
  });

  it('detect a flipped bit anywhere, and a moved block', () => {
    const { world, log } = encryptedNode();
    write(world, log);
    const file = must(world.disk.fileBytes(PATH), 'file').slice();
    for (let at = 0; at < file.length; at += at < 100 ? 1 : 997) {
      world.disk.corruptFile(PATH, at);
      expect(load(world, log)).toBe('CORRUPT_CHECKPOINT');
      world.disk.overwriteFile(PATH, 0, file);
    }
    expect(load(world, log)).toBeUndefined();
    world.disk.overwriteFile(PATH, 68 + 16428, file.subarray(68, 68 + 16428));
    expect(load(world, log)).toBe('CORRUPT_CHECKPOINT');
  });

  it.each([[[]], [[1]]])(
    'stay readable during a key change, and delay its end, starting with keys %j',
    (before) => {
      const world = worldWith(...before);
      write(world, world.open());
      world.masterKeys = [2, ...before];
      expect(finishChange(world, world.reopen()).checkpoints).toBe(1);
      const log = world.reopen();
      expect(load(world, log)).toBeUndefined();
      const old = must(world.disk.fileBytes(PATH), 'file').slice();
      write(world, log);
      expect(finishChange(world, log).checkpoints).toBe(0);
      world.do((done) => world.ports.files.open(PATH, 'create', (_, file) => file?.write(0, old, done)));
      expect(load(world, world.reopen('kill'))).toBe('CORRUPT_CHECKPOINT');
    },
  );

  it.each([
    ['an intact file', 49_000],
    ['a torn block', 28_000],
    ['a key change', 0],
  ])('resume a transfer after %s', (event, position) => {
    const sender = worldWith(9);
    const senderLog = sender.open();
    write(sender, senderLog);
    const stream = must(
      sender.wait<CheckpointStream | null>((done) => storeOf(sender, senderLog).openStream(1, POINTER, done)),
      'stream',
    );
    const bytes = sender.wait<Uint8Array>((done) => stream.read(0, new Uint8Array(stream.bytes), done));
    const { world } = encryptedNode();
    const transfer = { group: 1, from: 2, index: 5, term: 1, bytes: stream.bytes, crc: stream.crc };
    const receive = (): CheckpointReceiver => {
      const store = storeOf(world, world.reopen('kill'));
      return must(
        world.wait<CheckpointReceiver | null>((done) => store.receive(transfer, done)),
        'receiver',
      );
    };
    const first = receive();
    world.do((done) => first.write(0, bytes.subarray(0, 55_000), done));
    if (event === 'a torn block')
      world.disk.corruptFile(world.disk.filesBelow('/data/checkpoints')[0] ?? '', 40_000);
    if (event === 'a key change') world.masterKeys = [2, 1];
    const second = receive();
    expect(second.position - (second.position % 7000)).toBe(position);
    world.do((done) => second.write(second.position, bytes.subarray(second.position), done));
    world.do((done) => second.finish(done));
    expect(load(world, world.reopen())).toBeUndefined();
  });
});
