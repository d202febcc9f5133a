/** The library table in docs/guides/redis.md must list the libraries and versions that test/libraries runs. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';

const FROM_DEBIAN = ['redis-py', 'celery', 'rq', 'sidekiq'];

it('docs/guides/redis.md names the versions of the libraries that are tested', () => {
  const { dependencies } = JSON.parse(readFileSync('test/libraries/package.json', 'utf8')) as {
    dependencies: Readonly<Record<string, string>>;
  };
  const [, section = ''] = readFileSync('docs/guides/redis.md', 'utf8').split('\n## Libraries\n');
  const named = [...section.matchAll(/^\| `([^`]+)` \| (\d[\d.]*) \|/gm)].map(([, name = '', version]) => [
    name,
    version,
  ]);
  expect(named.length).toBeGreaterThan(0);
  for (const [name = '', version] of named) {
    if (!FROM_DEBIAN.includes(name)) expect([name, dependencies[name]]).toEqual([name, version]);
  }
});
