/** Golden samples may be added, but those of a released version never change (docs/decisions/0123-frozen-formats.md). */
import { existsSync, readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

import { archivePath, readArchive, releasedVersions } from '../releases/release-archive.js';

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

it.each(releasedVersions())('the golden samples of version %s are unchanged', async (version) => {
  const files = [...(await readArchive(archivePath(version)))].filter(([name]) => name.startsWith('golden/'));
  expect(files.length).toBeGreaterThan(0);
  const changed = files.flatMap(([name, bytes]) => {
    const path = `test/${name}`;
    const current: unknown = existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : null;
    return changedSamples(JSON.parse(bytes.toString()), current, path);
  });
  expect(changed).toEqual([]);
});
