/** Golden samples may be added, but those of a released version never change (docs/internals/formats.md#changing-a-format). */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { addDirectory } from '../releases/record.js';
import { archivePath, readArchive, releasedVersions, type Files } from '../releases/release-archive.js';

/** The SHA-256 of each release's archive, so that a failing test can't be fixed by recording the archive again. */
const CHECKSUMS: Readonly<Record<string, string>> = {
  '0.1.0': '9a29cfa206a315a45bec5238e09f2bbe713e6196a38fbd9727e58ea43ea9396e',
};

/** Returns the path of each value in `released` that is missing or different in `current`. */
function changedSamples(released: unknown, current: unknown, path: string): string[] {
  if (typeof released !== 'object' || released === null) return released === current ? [] : [path];
  if (typeof current !== 'object' || current === null) return [path];
  return Object.entries(released).flatMap(([name, value]) =>
    changedSamples(value, (current as Record<string, unknown>)[name], `${path} > ${name}`),
  );
}

it('detects changed and removed samples, and allows added ones', () => {
  const released = { same: '01', changed: { inner: '02' }, removed: ['03'], extended: ['04'] };
  const current = { same: '01', changed: { inner: 'ff' }, extended: ['04', '05'], added: '06' };
  expect(changedSamples(released, current, 'file')).toEqual(['file > changed > inner', 'file > removed']);
});

/** Compares the golden samples in an archive with those in the repository. */
function changedSince(archive: Files): string[] {
  const files = [...archive].filter(([name]) => name.startsWith('golden/'));
  expect(files.length).toBeGreaterThan(0);
  return files.flatMap(([name, bytes]) => {
    const path = `test/${name}`;
    const current: unknown = existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : null;
    return changedSamples(JSON.parse(bytes.toString()), current, path);
  });
}

it('accepts the samples that this build would freeze, and detects a file that was removed since', () => {
  const archive: Files = new Map();
  addDirectory(archive, 'golden', 'test/golden');
  expect(changedSince(archive)).toEqual([]);
  archive.set('golden/removed.json', Buffer.from('{"sample":"01"}'));
  expect(changedSince(archive)).toEqual(['test/golden/removed.json']);
});

it.each(releasedVersions())('the golden samples of version %s are unchanged', async (version) => {
  expect(changedSince(await readArchive(archivePath(version)))).toEqual([]);
});

it('the archives of the released versions are unchanged', () => {
  const checksumOf = (version: string): string =>
    createHash('sha256')
      .update(readFileSync(archivePath(version)))
      .digest('hex');
  expect(Object.fromEntries(releasedVersions().map((version) => [version, checksumOf(version)]))).toEqual(
    CHECKSUMS,
  );
});

it.each(releasedVersions())(
  'the archive of version %s names no directory of its machine',
  async (version) => {
    const files = [...(await readArchive(archivePath(version)))];
    expect(files.filter(([, bytes]) => bytes.includes('quorate-it-')).map(([name]) => name)).toEqual([]);
  },
);
