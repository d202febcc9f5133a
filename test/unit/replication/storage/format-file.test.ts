/**
 * The FORMAT file: which directories are rejected before anything is written, and how the cluster version is raised.
 */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { decodeUtf8, encodeUtf8, type VersionRange } from '../../../../src/foundation/base/index.js';
import { checkFormat, raiseFormat, writeFormat } from '../../../../src/replication/storage/format-file.js';
import { DIRECTORY, StorageWorld } from './harness.js';

const golden = JSON.parse(
  readFileSync(new URL('../../../golden/folder-v25.json', import.meta.url), 'utf8'),
) as Record<string, string>;

const BOTH: VersionRange = { min: 1, max: 2 };

class Directory {
  readonly world = new StorageWorld();
  private readonly files = this.world.disk.files(this.world.owner);

  constructor() {
    this.world.do((done) => this.files.makeDirectory(DIRECTORY, done));
    this.world.do((done) => this.files.syncDirectory('/', done));
  }

  write(text: string): void {
    this.world.do((done) =>
      this.files.open(`${DIRECTORY}/FORMAT`, 'create', (error, file) => {
        if (error || !file) return done(error);
        file.write(0, encodeUtf8(text), done);
      }),
    );
  }

  read(): string {
    return decodeUtf8(
      this.world.wait<Uint8Array | null>((done) =>
        this.files.readAll(`${DIRECTORY}/FORMAT`, done),
      ) as Uint8Array,
    );
  }

  /** Returns the error's code and message, or '' if the directory is accepted. */
  check(known = BOTH): string {
    let said = 'no answer';
    checkFormat(this.files, DIRECTORY, known, (error) => {
      said = error === null ? '' : `${String((error as { code?: unknown } & Error).code)}: ${error.message}`;
    });
    this.world.settle();
    return said;
  }

  born(version: number): void {
    this.world.do((done) =>
      writeFormat(this.files, DIRECTORY, { clusterVersion: version, isEncrypted: false }, done),
    );
  }

  raise(version: number): void {
    this.world.do((done) => raiseFormat(this.files, DIRECTORY, version, done));
  }
}

it('is written and read as in the golden file', () => {
  const directory = new Directory();
  directory.born(2);
  expect(directory.read()).toBe(golden['FORMAT']);
  directory.write(golden['FORMAT'] ?? '');
  expect(directory.check()).toBe('');
});

it('a directory with an unknown cluster version is rejected with an error that explains what to do', () => {
  const directory = new Directory();
  directory.born(3);
  expect(directory.check()).toMatch(
    /^UNSUPPORTED_VERSION: .*has cluster version 3, but this build supports 1 to 2: run a newer/,
  );
  expect(directory.check({ min: 4, max: 5 })).toMatch(
    /^UNSUPPORTED_VERSION: .* upgrade through a build that supports both/,
  );
  expect(directory.check({ min: 3, max: 3 })).toBe('');
});

it('a directory in an older format is rejected, and the error mentions export and import', () => {
  const directory = new Directory();
  for (const text of [
    'quorate format 3\ncluster version 7\n',
    'quorate format 4\ncluster version 7\n',
    'quorate format 5\ncluster version 7\n',
    'quorate format 6\ncluster version 7\n',
    'quorate format 7\ncluster version 7\n',
    'quorate format 8\ncluster version 7\n',
    'quorate format 9\ncluster version 7\n',
    'quorate format 10\ncluster version 7\n',
    'quorate format 11\ncluster version 7\n',
    'quorate format 12\ncluster version 7\n',
    'quorate format 13\ncluster version 7\n',
    'quorate format 14\ncluster version 7\n',
    'quorate format 15\ncluster version 7\n',
    'quorate format 16\ncluster version 7\n',
    'quorate format 17\ncluster version 7\n',
    'quorate format 18\ncluster version 7\n',
    'quorate format 19\ncluster version 7\n',
    'quorate format 20\ncluster version 7\n',
    'quorate format 21\ncluster version 7\n',
    'quorate format 22\ncluster version 7\n',
    'quorate format 23\ncluster version 7\n',
    'quorate format 24\ncluster version 7\n',
    'quorate format 2\ncluster version 6\n',
    'quorate format 1\n',
    'quorate format 0',
  ]) {
    directory.write(text);
    expect(directory.check()).toMatch(/^OLD_FORMAT: .*old build.*quorate export.*this build.*quorate import/);
  }
});

it('a directory in a newer format is rejected with an error code, whatever else its file contains', () => {
  const directory = new Directory();
  for (const text of ['quorate format 26\n', 'quorate format 77\nsomething\nnew']) {
    directory.write(text);
    expect(directory.check()).toMatch(/^NEWER_FORMAT: .*format 25; use a newer version/);
  }
  for (const text of ['quorate format\n', 'quorate format 25\n']) {
    directory.write(text);
    expect(directory.check()).toMatch(/^UNKNOWN_FORMAT/);
  }
});

it('its cluster version is raised and never lowered', () => {
  const directory = new Directory();
  directory.born(1);
  directory.raise(2);
  expect(directory.read()).toBe(golden['FORMAT']);
  directory.raise(1);
  expect(directory.read()).toBe(golden['FORMAT']);
});

it('after a power loss at any step of a raise the file is complete, with the old or the new version', () => {
  for (let steps = 0; steps < 12; steps++) {
    const directory = new Directory();
    directory.born(1);
    directory.world.settle();
    let isDone = false;
    raiseFormat(directory.world.disk.files(directory.world.owner), DIRECTORY, 2, () => (isDone = true));
    for (let i = 0; i < steps; i++) directory.world.loop.step();
    directory.world.endLife('power');
    const text = decodeUtf8(
      directory.world.wait<Uint8Array | null>((done) =>
        directory.world.disk.files(directory.world.owner).readAll(`${DIRECTORY}/FORMAT`, done),
      ) as Uint8Array,
    );
    expect(['1', '2'].map((v) => `quorate format 25\ncluster version ${v}\n`)).toContain(text);
    if (isDone) expect(text).toBe(golden['FORMAT']);
  }
});
