/** New replicated state needs a row in docs/design/copies.md, which says what each kind of copy does with it. */
import { readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, test } from 'vitest';

const PAGE = 'docs/design/copies.md';

/** Returns the source of a file, or of all files in a directory. */
function sourceOf(place: string): string {
  if (place.endsWith('.ts')) return readFileSync(place, 'utf8');
  const names = readdirSync(place, { recursive: true, encoding: 'utf8' });
  return names
    .filter((name) => name.endsWith('.ts'))
    .map((name) => sourceOf(path.join(place, name)))
    .join('\n');
}

function namesIn(source: string, pattern: RegExp): string[] {
  return [...source.matchAll(pattern)].map(([, name = '']) => name);
}

const metaInterfaces = (): string =>
  namesIn(
    sourceOf('src/cluster/meta'),
    /interface (?:Meta|Memory|Coordination)State\b[^{]*\{([^]*?)\n\}/g,
  ).join('');

test.each([
  [
    'checkpoint section',
    () => namesIn(sourceOf('src/shard/kv/state/snapshot.ts'), /kind [!=]== (CHUNK_\w+)/g),
  ],
  [
    'part of the state hash',
    () => namesIn(sourceOf('src/shard/kv/state/state-hash.ts'), /\bstate\.(?!js\b)(\w+)/g),
  ],
  ['field of the meta group', () => namesIn(metaInterfaces(), /^ {2}readonly (\w+)/gm)],
  [
    'entry of the meta group',
    () =>
      namesIn(
        sourceOf('src/cluster/meta') + sourceOf('src/server/admin') + sourceOf('src/server/node'),
        /_(?:ENTRY|PREFIX) = '(\w+:\w*)'/g,
      ),
  ],
])('every %s is accounted for in copies', (_kind, list) => {
  const rows = readFileSync(PAGE, 'utf8').match(/^\|.*/gm)?.join('\n') ?? '';
  const names = list();
  expect(names.length).toBeGreaterThan(5);
  const missing = names.filter((name) => !rows.includes(`\`${name}\``));
  expect(missing, `make backups, exports and standbys handle this state, and add it to ${PAGE}`).toEqual([]);
});
