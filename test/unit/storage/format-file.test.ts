/**
 * The FORMAT file: which directories are rejected before anything is written, and how the cluster version is raised.
 */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { decodeUtf8, encodeUtf8, type VersionRange } from '../../../src/base/index.js';
import { raiseFormat } from '../../../src/storage/index.js';
import { checkFormat, writeFormat } from '../../../src/storage/format-file.js';
import { FOLDER, StorageWorld } from './harness.js';

const golden = JSON.parse(
  readFileSync(new URL('../../golden/folder-v8.json', import.meta.url), 'utf8'),
) as Record<string, string>;

const BOTH: VersionRange = { min: 1, max: 2 };

class Folder {
  readonly world = new StorageWorld();
  private readonly files = this.world.disk.files(this.world.owner);

  constructor() {
    this.world.do((done) => this.files.makeFolder(FOLDER, done));
    this.world.do((done) => this.files.syncFolder('/', done));
  }

  write(text: string): void {
    this.world.do((done) =>
      this.files.open(`${FOLDER}/FORMAT`, 'create', (error, file) => {
        if (error || !file) return done(error);
        file.write(0, encodeUtf8(text), done);
      }),
    );
  }

  read(): string {
    return decodeUtf8(
      this.world.wait<Uint8Array | null>((done) =>
        this.files.readAll(`${FOLDER}/FORMAT`, done),
      ) as Uint8Array,
    );
  }

  /** Returns the error's code and message, or '' if the directory is accepted. */
  check(known = BOTH): string {
    let said = 'no answer';
    checkFormat(this.files, FOLDER, known, (error) => {
      said = error === null ? '' : `${String((error as { code?: unknown } & Error).code)}: ${error.message}`;
    });
    this.world.settle();
    return said;
  }

  born(version: number): void {
    this.world.do((done) => writeFormat(this.files, FOLDER, version, done));
  }

  raise(version: number): void {
    this.world.do((done) => raiseFormat(this.files, FOLDER, version, done));
  }
}

it('is written and read as in the golden file', () => {
  const folder = new Folder();
  folder.born(2);
  expect(folder.read()).toBe(golden['FORMAT']);
  folder.write(golden['FORMAT'] ?? '');
  expect(folder.check()).toBe('');
});

it('E125 a directory with an unknown cluster version is rejected with an error that explains what to do', () => {
  const folder = new Folder();
  folder.born(3);
  expect(folder.check()).toMatch(
    /^UNSUPPORTED_VERSION: .*has cluster version 3, but this build supports 1 to 2: run a newer/,
  );
  expect(folder.check({ min: 4, max: 5 })).toMatch(
    /^UNSUPPORTED_VERSION: .* upgrade through a build that supports both/,
  );
  expect(folder.check({ min: 3, max: 3 })).toBe('');
});

it('a directory in an older format is rejected, and the error mentions export and import', () => {
  const folder = new Folder();
  for (const text of [
    'quorate format 3\ncluster version 7\n',
    'quorate format 4\ncluster version 7\n',
    'quorate format 5\ncluster version 7\n',
    'quorate format 6\ncluster version 7\n',
    'quorate format 7\ncluster version 7\n',
    'quorate format 2\ncluster version 6\n',
    'quorate format 1\n',
    'quorate format 0',
  ]) {
    folder.write(text);
    expect(folder.check()).toMatch(/^OLD_FORMAT: .*old build.*quorate export.*this build.*quorate import/);
  }
});

it('a directory in a newer format is rejected with an error code, whatever else its file contains', () => {
  const folder = new Folder();
  for (const text of ['quorate format 9\n', 'quorate format 77\nsomething\nnew']) {
    folder.write(text);
    expect(folder.check()).toMatch(/^NEWER_FORMAT: .*format 8; use a newer version/);
  }
  for (const text of ['quorate format\n', 'quorate format 8\n']) {
    folder.write(text);
    expect(folder.check()).toMatch(/^UNKNOWN_FORMAT/);
  }
});

it('its cluster version is raised and never lowered', () => {
  const folder = new Folder();
  folder.born(1);
  folder.raise(2);
  expect(folder.read()).toBe(golden['FORMAT']);
  folder.raise(1);
  expect(folder.read()).toBe(golden['FORMAT']);
});

it('E125 after a power loss at any step of a raise the file is complete, with the old or the new version', () => {
  for (let steps = 0; steps < 12; steps++) {
    const folder = new Folder();
    folder.born(1);
    folder.world.settle();
    let isDone = false;
    raiseFormat(folder.world.disk.files(folder.world.owner), FOLDER, 2, () => (isDone = true));
    for (let i = 0; i < steps; i++) folder.world.loop.step();
    folder.world.endLife('power');
    const text = decodeUtf8(
      folder.world.wait<Uint8Array | null>((done) =>
        folder.world.disk.files(folder.world.owner).readAll(`${FOLDER}/FORMAT`, done),
      ) as Uint8Array,
    );
    expect(['1', '2'].map((v) => `quorate format 8\ncluster version ${v}\n`)).toContain(text);
    if (isDone) expect(text).toBe(golden['FORMAT']);
  }
});
