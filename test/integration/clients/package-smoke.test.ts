/**
 * The files that the package `quorate` ships are enough to run a server. `npm run e2e -- smoke` covers the client package, and the
 * nightly run tests both packages as users get them (sdk-package.test.ts).
 */
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { linksOf, listPages } from '../../../scripts/docs/pages.js';

let packed: string[] | undefined;

function packedFiles(): string[] {
  // `prepack` would change dist/, which the other tests are using.
  const listing = execFileSync('npm', ['pack', '--dry-run', '--json', '--ignore-scripts'], {
    encoding: 'utf8',
  });
  const [{ files }] = JSON.parse(listing) as [{ files: { path: string }[] }];
  return files.map((file) => file.path);
}

const SELF_CONTAINED = ['README.md', 'SECURITY.md', 'CHANGELOG.md', 'docs/reference/grpc.md'];

it.each(SELF_CONTAINED)('%s links only to packed files', (page) => {
  const files = (packed ??= packedFiles());
  const linked = linksOf(page, readFileSync(page, 'utf8')).map(({ file }) => file);
  expect(linked).not.toEqual([]);
  expect([page, ...linked].filter((file) => !files.includes(file))).toEqual([]);
});

it('of the docs, only the index and the user pages are packed, and these link to no other page', () => {
  const files = (packed ??= packedFiles());
  const userPages = listPages('.').filter((page) =>
    /^docs\/(get-started|guides|operations|reference)\//.test(page),
  );
  const docs = files.filter((file) => /^docs\/.*\.md$/.test(file));
  expect(docs.toSorted()).toEqual(['docs/README.md', ...userPages]);
  // The index says that its sections on the design and the internals are only in the repository.
  const missing = userPages.flatMap((page) =>
    linksOf(page, readFileSync(page, 'utf8'))
      .filter(({ file }) => /^(docs\/.*|[^/]*)\.md$/.test(file) && !files.includes(file))
      .map(({ file }) => `${page} links to ${file}`),
  );
  expect(missing).toEqual([]);
});

it('a server runs from the packed files, with only its declared dependencies', async () => {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  for (const file of (packed ??= packedFiles())) cpSync(file, sandbox.path('quorate', file));
  const { bin, dependencies } = JSON.parse(readFileSync('package.json', 'utf8')) as {
    bin: { quorate: string };
    dependencies: object;
  };
  for (const name of Object.keys(dependencies)) {
    const link = sandbox.path('node_modules', name);
    mkdirSync(path.dirname(link), { recursive: true });
    symlinkSync(path.resolve('node_modules', name), link);
  }

  const [node] = (await createNodes(sandbox, 1, ['--single', '--shards', '1'])) as [ServerNode];
  node.program = sandbox.path('quorate', bin.quorate);
  node.start();
  await untilReady(node, 'the packed server is ready');
  expect((await fetch(`http://127.0.0.1:${node.ports.http}/`)).status, 'the console').toBe(200);
  const client = await RespClient.connect(node.resp);
  onTestFinished(() => client.close());
  expect(await client.call('INCR', 'a')).toBe(1);
});
