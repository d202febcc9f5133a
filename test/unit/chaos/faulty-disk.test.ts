/** The disk that a server in the chaos harness sees, tested through the server's own adapter calls. */
import nodeFs, { mkdirSync, mkdtempSync, rmSync, statSync } from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { ClassicLevel } from 'classic-level';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import { NO_FAULTS, type NodeFaults } from '../../../chaos/cluster/node-faults.js';
import { cutPower, DurableNotes, storeLogs } from '../../../chaos/cluster/durable-notes.js';
import { FaultyDisk, type Level } from '../../../chaos/preload/faulty-disk.js';
import { skipWithout } from '../../support/platforms/features.js';

const { O_CREAT, O_DSYNC, O_RDWR, O_TRUNC } = nodeFs.constants;

let directory: string;
let data: string;
let faults: NodeFaults;
let fs: typeof nodeFs;
let notes: DurableNotes;
/** A per-test subclass, so that other tests and files keep the original classic-level. */
let OwnLevel: new (location: string) => ClassicLevel;

beforeEach(() => {
  directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-disk-'));
  data = path.join(directory, 'n1');
  mkdirSync(data);
  faults = NO_FAULTS;
  fs = { ...nodeFs };
  notes = new DurableNotes(data);
  const disk = new FaultyDisk(data, notes, () => faults);
  disk.interceptFiles(fs);
  OwnLevel = class extends ClassicLevel<string, string> {};
  disk.interceptStores(OwnLevel.prototype as unknown as Level);
});
afterEach(() => {
  vi.restoreAllMocks();
  notes.close();
  rmSync(directory, { recursive: true });
});

/** The first result of a call with a callback. */
function told<T>(call: (done: (error: Error | null, result?: T) => void) => void): Promise<T | undefined> {
  return new Promise((resolve, reject) => call((error, result) => (error ? reject(error) : resolve(result))));
}

async function opened(file: string, flags = O_CREAT | O_TRUNC): Promise<number> {
  return (await told<number>((done) => fs.open(file, O_RDWR | flags, 0o644, done))) ?? 0;
}

const write = (file: number, text: string, at = nodeFs.fstatSync(file).size): Promise<unknown> =>
  told((done) => fs.write(file, Buffer.from(text), 0, text.length, at, done));

describe('files', () => {
  it('are full when the space is used up, and have free space again later', async () => {
    const file = await opened(`${data}/a`);
    await write(file, 'before ');
    faults = { ...NO_FAULTS, freeBytes: 5 };
    await write(file, '1234');
    await expect(write(file, '56')).rejects.toMatchObject({ code: 'ENOSPC', syscall: 'write' });
    faults = NO_FAULTS;
    await write(file, '56');
    await told((done) => fs.close(file, done));
    expect(nodeFs.readFileSync(`${data}/a`, 'utf8')).toBe('before 123456');
  });

  it('of others are left alone', async () => {
    const file = await opened(`${directory}/a`);
    faults = { ...NO_FAULTS, freeBytes: 0, holdsSyncs: true };
    await write(file, 'written');
    await told((done) => fs.fdatasync(file, done));
    await told((done) => fs.close(file, done));
  });

  it('report how little space is left', async () => {
    faults = { ...NO_FAULTS, freeBytes: 100_000 };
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

describe('in-place writes', () => {
  const content = (): string => nodeFs.readFileSync(`${data}/journal`, 'utf8');
  let file: number;
  beforeEach(() => {
    nodeFs.writeFileSync(`${data}/journal`, '........');
    vi.spyOn(performance, 'now').mockReturnValue(0);
  });
  afterEach(() => nodeFs.closeSync(file));

  it('are undone by a power cut back to the last fsync', async () => {
    file = await opened(`${data}/journal`, 0);
    await write(file, 'aa', 0);
    await told((done) => fs.fdatasync(file, done));
    await write(file, 'bbb', 1);
    await write(file, 'cccccccc', 2);
    cutPower(data, () => 0);
    expect(content()).toBe('aa......');
  });

  it('survive without an fsync once the system has written them back', async () => {
    file = await opened(`${data}/journal`, 0);
    await write(file, 'aa', 0);
    vi.spyOn(performance, 'now').mockReturnValue(60_000);
    await write(file, 'bb', 2);
    cutPower(data, () => 0);
    expect(content()).toBe('aa......');
  });

  it('with O_DSYNC are durable when they return, and hang while fsyncs do', async (context) => {
    skipWithout("Linux's O_DSYNC", context);
    file = await opened(`${data}/journal`, O_DSYNC);
    await write(file, 'aa', 0);
    faults = { ...NO_FAULTS, holdsSyncs: true };
    const late = write(file, 'bb', 2);
    await expect.poll(content).toBe('aabb....');
    cutPower(data, () => 0);
    faults = NO_FAULTS;
    await expect(late).rejects.toThrow('never completed');
    expect(content()).toBe('aa......');
  });

  it('fail on a full disk', async (context) => {
    skipWithout("Linux's O_DSYNC", context);
    file = await opened(`${data}/journal`, O_DSYNC);
    faults = { ...NO_FAULTS, freeBytes: 0 };
    await expect(write(file, 'aa', 0)).rejects.toMatchObject({ code: 'ENOSPC' });
  });
});

describe('stores', () => {
  it('keep a synced batch across a power cut, and lose the one whose fsync was in progress', async () => {
    const store = new OwnLevel(`${data}/log/state`);
    await store.open();
    await store.batch().put('a', '1').write({ sync: true });
    faults = { ...NO_FAULTS, holdsSyncs: true };
    const before = sizeOfLog();
    const late = store.batch().put('b', '2').write({ sync: true });
    await expect.poll(sizeOfLog).toBeGreaterThan(before);
    expect(cutPower(data, () => 0).size).toBe(1);
    faults = NO_FAULTS;
    await expect(late).rejects.toThrow('never completed');
    await store.close();
    const after = new ClassicLevel(`${data}/log/state`);
    expect([await after.get('a'), await after.get('b')]).toEqual(['1', undefined]);
    await after.close();
  });

  it('each keep their own synced batches', async () => {
    const stores = ['state', 'entries-000001'].map((name) => new OwnLevel(`${data}/log/${name}`));
    for (const store of stores) await store.open();
    for (const store of stores) await store.batch().put('a', '1').write({ sync: true });
    const synced = sizeOfLog();
    for (const store of stores) await store.batch().put('b', '2').write();
    for (const store of stores) await store.close();
    expect(cutPower(data, () => 0).size).toBe(2);
    expect(sizeOfLog()).toBe(synced);
  });

  it("report a full disk with LevelDB's message", async () => {
    const store = new OwnLevel(`${data}/log/state`);
    await store.open();
    faults = { ...NO_FAULTS, freeBytes: 0 };
    const full = store.batch().put('a', '1').write({ sync: true });
    await expect(full).rejects.toThrow(/No space left on device/);
    await store.close();
  });
});

function sizeOfLog(): number {
  return storeLogs(data).reduce((sum, log) => sum + statSync(log).size, 0);
}
