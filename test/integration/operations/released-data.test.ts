/**
 * This build reads the data that each released version wrote (test/releases), and never misreads the data of a
 * development build with an older format (docs/decisions/0123-frozen-formats.md).
 */
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  isReady,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { record } from '../../releases/record.js';
import {
  archivePath,
  readArchive,
  releasedVersions,
  writeArchive,
  type RecordedReplies,
} from '../../releases/release-archive.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

const REJECTED = /Nothing was changed.*quorate export.*quorate import/;
const RESTORE = ['restore', 'backup', '--key-file', 'backup.key', '--yes'];

/** Extracts an archive into a new sandbox before the tests of the enclosing `describe`. */
function extracted(locate: (sandbox: Sandbox) => string | Promise<string>): Sandbox {
  const sandbox = new Sandbox();
  beforeAll(async () => {
    for (const [name, bytes] of await readArchive(await locate(sandbox))) {
      mkdirSync(path.dirname(sandbox.path(name)), { recursive: true });
      writeFileSync(sandbox.path(name), bytes, { mode: 0o600 });
    }
  }, 120_000);
  afterAll(() => sandbox.close());
  return sandbox;
}

/** Does what `npm run release -- freeze` does, but writes the archive into the sandbox. */
async function freezeThisBuild(sandbox: Sandbox): Promise<string> {
  const recording = new Sandbox();
  try {
    await writeArchive(sandbox.path('archive.tar.gz'), await record(recording));
    return sandbox.path('archive.tar.gz');
  } finally {
    await recording.close();
  }
}

/** Starts a node that runs until the test ends. */
async function startNode(sandbox: Sandbox, directory: string, ...flags: string[]): Promise<ServerNode> {
  const [node] = (await createNodes(sandbox, 1, ['--data', sandbox.path(directory), ...flags])) as [
    ServerNode,
  ];
  node.start();
  onTestFinished(async () => void (await node.kill()));
  await untilReady(node, 'the node is ready');
  return node;
}

function startEmptyNode(sandbox: Sandbox, directory: string): Promise<ServerNode> {
  return startNode(sandbox, directory, '--single', '--shards', '1');
}

function recordedIn(sandbox: Sandbox, name: string): RecordedReplies {
  return JSON.parse(readFileSync(sandbox.path(name), 'utf8')) as RecordedReplies;
}

async function expectReplies(node: ServerNode, recorded: RecordedReplies): Promise<void> {
  const client = await RespClient.connect(node.resp);
  const actual: RecordedReplies = [];
  for (const [command] of recorded) actual.push([command, await client.call(...command)]);
  expect(actual).toEqual(recorded);
  expect(await client.call('SET', 'new', 'value')).toBe('OK');
}

function runOn(node: ServerNode): (...args: string[]) => Promise<string> {
  return async (...args) => (await runInProcess(...args, '--endpoint', node.grpc)).out;
}

/** Checks the keys, users, functions, rules and placements. */
async function expectRecordedData(sandbox: Sandbox, node: ServerNode, name: string): Promise<void> {
  await expectReplies(node, recordedIn(sandbox, name));
  const run = runOn(node);
  expect(JSON.parse(await run('rules', 'list', '--json'))).toMatchObject({
    rules: [
      { pattern: 'cold:*', maxMemoryBytes: 64 * 1024, maxDiskBytes: 10 * 1024 * 1024 },
      { pattern: 'limited:*', maxMemoryBytes: 1024 * 1024, ordered: true },
    ],
  });
  expect(await run('place', 'list')).toContain('placed:');
}

async function expectRecordedState(sandbox: Sandbox, node: ServerNode, name: string): Promise<void> {
  await expectRecordedData(sandbox, node, name);
  const run = runOn(node);
  expect(await run('config', 'get', 'erase.withinMs')).toContain('= 86400000');
  expect(await run('config', 'get', 'shards.splitLoad')).toContain('= 25000');
  // A restore leaves out the overrides of node settings.
  expect(await run('config', 'get', 'limits.valueBytesMax')).toContain(
    name === 'backup.json' ? '= node' : '= 2mb',
  );
}

async function expectImport(sandbox: Sandbox, node: ServerNode): Promise<void> {
  expect(await sandbox.run('import', 'export.jsonl', '--endpoint', node.grpc)).toMatchObject({ code: 0 });
  // An export has keys, but no users.
  await expectReplies(
    node,
    recordedIn(sandbox, 'data.json').filter(([[name]]) => name !== 'ACL'),
  );
}

/** The files in a directory, as checksums. */
function checksumsIn(directory: string): [string, string][] {
  return readdirSync(directory, { recursive: true, encoding: 'utf8' })
    .sort()
    .map((name) => {
      const file = path.join(directory, name);
      return [
        name,
        statSync(file).isFile() ? createHash('sha256').update(readFileSync(file)).digest('hex') : '',
      ];
    });
}

describe.each([
  ['this build', freezeThisBuild] as const,
  ...releasedVersions().map((version) => [`version ${version}`, () => archivePath(version)] as const),
])('%s', (_name, locate) => {
  const sandbox = extracted(locate);

  it('a node starts from its data directory', async () => {
    const node = await startNode(sandbox, 'data');
    await expectRecordedState(sandbox, node, 'data.json');
  });

  it('a node starts from its encrypted data directory', async () => {
    const node = await startNode(sandbox, 'encrypted', '--encryption-key-file', 'master.key');
    await expectRecordedState(sandbox, node, 'encrypted.json');
  });

  it('its backup can be restored', async () => {
    const node = await startEmptyNode(sandbox, 'restored');
    expect(await sandbox.run(...RESTORE, '--endpoint', node.grpc)).toMatchObject({ code: 0 });
    await expectRecordedState(sandbox, node, 'backup.json');
  });

  it('its export can be imported', async () => {
    await expectImport(sandbox, await startEmptyNode(sandbox, 'imported'));
  });
});

describe('a development build with format 8', () => {
  const sandbox = extracted(() => 'test/data/format-8.tar.gz');

  it('its data directory is rejected and left untouched', async () => {
    const before = checksumsIn(sandbox.path('data'));
    const [node] = (await createNodes(sandbox, 1, ['--data', sandbox.path('data')])) as [ServerNode];
    node.start();
    expect((await node.running?.ended)?.code).toBe(78);
    expect(node.log()).toMatch(/has format 8.*Nothing was changed.*quorate export.*quorate import/);
    expect(checksumsIn(sandbox.path('data'))).toEqual(before);
  });

  it('its backup is rejected, and its export can be imported', async () => {
    const node = await startEmptyNode(sandbox, 'restored');
    expect(await sandbox.run(...RESTORE, '--endpoint', node.grpc)).toMatchObject({
      code: 3,
      err: expect.stringMatching(/has format 3.*Nothing was changed.*quorate export.*quorate import/),
    });
    await expectImport(sandbox, node);
  });
});

// These formats were never released, so this build may reject them. It must not read them as different data.
describe('a development build with format 16', () => {
  const sandbox = extracted(() => 'test/data/format-16.tar.gz');

  it.each([
    { directory: 'data', flags: [] },
    { directory: 'encrypted', flags: ['--encryption-key-file', 'master.key'] },
  ])('its directory $directory loads, or is rejected and left untouched', async ({ directory, flags }) => {
    const before = checksumsIn(sandbox.path(directory));
    const [node] = (await createNodes(sandbox, 1, ['--data', sandbox.path(directory), ...flags])) as [
      ServerNode,
    ];
    node.start();
    onTestFinished(async () => void (await node.kill()));
    const hasExited = (): boolean => node.running?.isEnded === true;
    await until(() => hasExited() || isReady(node), 'the node is ready or has exited');
    if (!hasExited()) {
      await expectRecordedData(sandbox, node, `${directory}.json`);
    } else {
      expect((await node.running?.ended)?.code).toBe(78);
      expect(node.log()).toMatch(REJECTED);
      expect(checksumsIn(sandbox.path(directory))).toEqual(before);
    }
  });

  it('its backup restores the same data, or is rejected and restores nothing', async () => {
    const node = await startEmptyNode(sandbox, 'restored');
    const restore = await sandbox.run(...RESTORE, '--endpoint', node.grpc);
    if (restore.code === 0) {
      await expectRecordedData(sandbox, node, 'backup.json');
    } else {
      expect(restore).toMatchObject({ code: 3, err: expect.stringMatching(REJECTED) });
      await expectReplies(node, [[['DBSIZE'], 0]]);
    }
  });

  it('its export can be imported', async () => {
    await expectImport(sandbox, await startEmptyNode(sandbox, 'imported'));
  });
});
