/** The disk that a server of the chaos harness sees, through the server's own adapters' calls. */
import nodeFs, { mkdirSync, mkdtempSync, rmSync, statSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { ClassicLevel } from 'classic-level';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import { WELL, type Ailments } from '../../../chaos/cluster/ailments.js';
import { cutPower, DurableNotes, storeLogs } from '../../../chaos/cluster/durable-notes.js';
import { AilingDisk, type Level } from '../../../chaos/preload/ailing-disk.js';

const { O_CREAT, O_RDWR, O_TRUNC } = nodeFs.constants;

let folder: string;
let data: string;
let ailments: Ailments;
let fs: typeof nodeFs;
let notes: DurableNotes;
/** Of each test alone: the others, and those of other files, keep classic-level as it is. */
let OwnLevel: new (location: string) => ClassicLevel;

beforeEach(() => {
  folder = mkdtempSync(path.join(os.tmpdir(), 'quorate-disk-'));
  data = path.join(folder, 'n1');
  mkdirSync(data);
  ailments = WELL;
  fs = { ...nodeFs };
  notes = new DurableNotes(data);
  const disk = new AilingDisk(data, notes, () => ailments);
  disk.hurtFiles(fs);
  OwnLevel = class extends ClassicLevel<string, string> {};
  disk.hurtStores(OwnLevel.prototype as unknown as Level);
});
afterEach(() => {
  vi.restoreAllMocks();
  notes.close();
  rmSync(folder, { recursive: true });
});

/** The first result of a call with a callback. */
function told<T>(call: (done: (error: Error | null, result?: T) => void) => void): Promise<T | undefined> {
  return new Promise((resolve, reject) => call((error, result) => (error ? reject(error) : resolve(result))));
}

async function opened(file: string): Promise<number> {
  return (await told<number>((done) => fs.open(file, O_RDWR | O_CREAT | O_TRUNC, 0o644, done))) ?? 0;
}

const write = (file: number, text: string): Promise<unknown> =>
  told((done) => fs.write(file, Buffer.from(text), 0, text.length, null, done));

describe('files', () => {
  it('are full when the room is used up, and have room again later', async () => {
    const file = await opened(`${data}/a`);
    await write(file, 'before ');
    ailments = { ...WELL, roomBytes: 5 };
    await write(file, '1234');
    await expect(write(file, '56')).rejects.toMatchObject({ code: 'ENOSPC', syscall: 'write' });
    ailments = WELL;
    await write(file, '56');
    await told((done) => fs.close(file, done));
    expect(nodeFs.readFileSync(`${data}/a`, 'utf8')).toBe('before 123456');
  });

  it('of others are left alone', async () => {
    const file = await opened(`${folder}/a`);
    ailments = { ...WELL, roomBytes: 0, holdsSyncs: true };
    await write(file, 'written');
    await told((done) => fs.fdatasync(file, done));
    await told((done) => fs.close(file, done));
  });

  it('tell how little room there is', async () => {
    ailments = { ...WELL, roomBytes: 100_000 };
    const facts = await told<nodeFs.StatsFs>((done) => fs.statfs(data, done));
    expect((facts?.bavail ?? 0) * (facts?.bsize ?? 0)).toBeLessThanOrEqual(100_000);
  });

  it('lose in a power cut what was written since their last fsync', async () => {
    const file = await opened(`${data}/a`);
    await write(file, 'durable');
    await told((done) => fs.fdatasync(file, done));
    await write(file, ' or not');
    await told((done) => fs.close(file, done));
    cutPower(data, () => 0);
    expect(nodeFs.readFileSync(`${data}/a`, 'utf8')).toBe('durable');
  });
});

describe('stores', () => {
  it('keep a synced batch over a power cut, and lose the one whose fsync was under way', async () => {
    const store = new OwnLevel(`${data}/log`);
    await store.open();
    await store.batch().put('a', '1').write({ sync: true });
    ailments = { ...WELL, holdsSyncs: true };
    const before = sizeOfLog();
    const late = store.batch().put('b', '2').write({ sync: true });
    await expect.poll(sizeOfLog).toBeGreaterThan(before);
    expect(cutPower(data, () => 0)).toHaveLength(1);
    ailments = WELL;
    await expect(late).rejects.toThrow('never came about');
    await store.close();
    const after = new ClassicLevel(`${data}/log`);
    expect([await after.get('a'), await after.get('b')]).toEqual(['1', undefined]);
    await after.close();
  });

  it('keep of batches that were never synced what the system has written back by itself', async () => {
    const store = new OwnLevel(`${data}/log`);
    await store.open();
    await store.batch().put('a', '1').write();
    const early = sizeOfLog();
    vi.spyOn(performance, 'now').mockReturnValue(performance.now() + 60_000);
    await store.batch().put('b', '2').write();
    await store.close();
    cutPower(data, () => 0);
    expect(sizeOfLog()).toBe(early);
  });

  it("are full in LevelDB's words", async () => {
    const store = new OwnLevel(`${data}/log`);
    await store.open();
    ailments = { ...WELL, roomBytes: 0 };
    const full = store.batch().put('a', '1').write({ sync: true });
    await expect(full).rejects.toThrow(/No space left on device/);
    await store.close();
  });
});

function sizeOfLog(): number {
  return storeLogs(data).reduce((sum, log) => sum + statSync(log).size, 0);
}
