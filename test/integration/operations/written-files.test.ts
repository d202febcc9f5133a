/** A file that a command reports as written is on disk, and a file that it can't write gets a message, not a stack trace. */
import { mkdirSync, readFileSync, realpathSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';

import {
  createNodes,
  hasTool,
  Sandbox,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { skipWithout } from '../../support/platforms/features.js';

let sandbox: Sandbox;
let server: ServerNode;

beforeAll(async () => {
  sandbox = new Sandbox();
  [server] = (await createNodes(sandbox, 1, ['--single'])) as [ServerNode];
  server.start();
  await untilReady(server, 'the server is ready');
  writeFileSync(sandbox.path('plain'), '');
});
afterAll(() => sandbox.close());

const wordsOf = (command: string): string[] =>
  command.replace('NODE', `--endpoint ${server.grpc}`).split(' ');

/** Runs a command, and returns the paths that it has created or written, and those of them that a power cut could lose. */
async function trace(command: string): Promise<{ changed: string[]; unsynced: string[] }> {
  const [root, log] = [realpathSync(sandbox.directory), sandbox.path('trace')];
  const calls = 'trace=/^(mkdir|open|rename|p?write|f(data)?sync)';
  const wrap = ['strace', '-f', '-y', '-z', '-s', '0', '-e', calls, '-o', log];
  const env = { QUORATE_CONTEXTS: 'config/quorate/contexts.json' };
  expect(await sandbox.start(wordsOf(command), { wrap, env }).ended).toMatchObject({ code: 0 });
  const [changed, unsynced] = [new Set<string>(), new Set<string>()];
  for (const line of readFileSync(log, 'utf8').split('\n')) {
    const [, call = '', opened = ''] = /^\d+ +(\w+)\((?:\d+<(.*?)>)?/.exec(line) ?? [];
    const [name = '', newName] = [...line.matchAll(/"(.+?)"/g)].map(([, each = '']) =>
      path.resolve(root, each),
    );
    if (call.endsWith('sync')) unsynced.delete(opened);
    else if (call.includes('write')) unsynced.add(opened);
    else if (!call.startsWith('open') || line.includes('O_CREAT')) {
      if (newName !== undefined && unsynced.delete(name)) unsynced.add(newName);
      changed.add(newName ?? name);
      unsynced.add(path.dirname(newName ?? name));
    }
  }
  const own = (all: Set<string>): string[] =>
    [...all].filter((each) => each.startsWith(root)).map((each) => path.relative(root, each) || '.');
  return { changed: own(changed), unsynced: own(unsynced) };
}

it.for([
  ['cert ca --dir new/tls', 'new/tls/ca.key'],
  ['join-token --new-cluster --out token', 'token'],
  ['context set test NODE', 'config/quorate/contexts.json'],
  ['init --if-needed --nodes 1 --replicas 1 --record record NODE', 'record'],
  ['export keys.jsonl NODE', 'keys.jsonl'],
  ['import keys.jsonl --skipped-file skipped NODE', 'skipped'],
  ['support-bundle --out bundle.tar.gz NODE', 'bundle.tar.gz'],
  ['backup create new/backups NODE', 'new/backups'],
] as const)('quorate %s syncs its files and their directories', async ([command, file], context) => {
  if (!hasTool('strace')) context.skip('strace is not installed');
  expect(await trace(command)).toEqual({ changed: expect.arrayContaining([file]) as string[], unsynced: [] });
});

it.each([
  ['context set test NODE', 'set QUORATE_CONTEXTS'],
  ['cert ca --dir plain/tls', 'check the path'],
  ['join-token --new-cluster --out plain/token', 'check the path'],
  ['init --if-needed --nodes 1 --replicas 1 --record plain/record NODE', 'check the path'],
])("quorate %s says what to do if it can't write its file", async (command, next) => {
  const env = { QUORATE_CONTEXTS: 'plain/contexts.json' };
  const { code, err } = await sandbox.start(wordsOf(command), { env }).ended;
  expect([code, err]).toEqual([2, expect.stringMatching(`^quorate: .*plain.*\\n  next: ${next}.*\\n$`)]);
});

it("a command works although it can't save the cluster's addresses in its context", async (context) => {
  skipWithout('a Unix shell', context);
  mkdirSync(sandbox.path('fixed'));
  const env = { QUORATE_CONTEXTS: 'fixed/contexts.json' };
  await sandbox.start(wordsOf('context set test NODE'), { env }).ended;
  // Permissions don't stop root, but a directory in the place of the temporary file does.
  const wrap = ['sh', '-c', 'mkdir "$QUORATE_CONTEXTS.$$" && exec "$@"', 'sh'];
  expect(await sandbox.start(['node', 'list'], { env, wrap }).ended).toMatchObject({ code: 0, err: '' });
});
