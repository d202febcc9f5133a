/** This build reads all the data that each released version wrote (test/releases, docs/internals/formats.md#changing-a-format). */
import { createHash } from 'node:crypto';
import { mkdirSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';

import { ReplyError, RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { KNOWN_VERSIONS } from '../../../src/foundation/base/index.js';
import { readVersions } from '../../releases/contents.js';
import { readDefinitions, record, runOn, splitOf, withClients } from '../../releases/record.js';
import {
  archivePath,
  readArchive,
  releasedVersions,
  writeArchive,
  type Files,
  type Recording,
} from '../../releases/release-archive.js';
import { checkSdkSamples } from '../../releases/sdk-samples.js';
import { IS_CI } from '../../support/runner/test-parts.js';

const EMPTY = ['--single', '--shards', '1'];
const DIRECTORIES = [
  { directory: 'data', flags: [] },
  { directory: 'encrypted', flags: ['--encryption-key-file', 'master.key'] },
];

/** Does what `npm run release -- freeze` does, but writes the archive into a sandbox. */
async function freezeThisBuild(): Promise<Files> {
  const sandbox = new Sandbox();
  try {
    await writeArchive(sandbox.path('archive.tar.gz'), await record(sandbox));
    return await readArchive(sandbox.path('archive.tar.gz'));
  } finally {
    await sandbox.close();
  }
}

/** Writes the files into a sandbox that lasts until the test ends. */
function extract(files: Files): Sandbox {
  const sandbox = new Sandbox();
  onTestFinished(() => sandbox.close());
  for (const [name, bytes] of files) {
    mkdirSync(path.dirname(sandbox.path(name)), { recursive: true });
    writeFileSync(sandbox.path(name), bytes, { mode: 0o600 });
  }
  return sandbox;
}

function recordingIn(files: Files, name: string): Recording {
  return JSON.parse(String(files.get(`${name}.json`))) as Recording;
}

async function createNode(sandbox: Sandbox, directory: string, flags: string[]): Promise<ServerNode> {
  return (await createNodes(sandbox, 1, ['--data', sandbox.path(directory), ...flags]))[0] as ServerNode;
}

async function start(node: ServerNode): Promise<ServerNode> {
  if (node.running !== null) await node.kill();
  node.start();
  await untilReady(node, 'the node is ready');
  return node;
}

/** Compares every key, its expiry, and the function libraries. */
function expectKeys(node: ServerNode, { keys }: Recording): Promise<void> {
  return withClients(node, async (client) => {
    const actual = await client.ask(keys.map(([command]) => command));
    for (const [i, exchange] of actual.entries()) expect(exchange).toEqual(keys[i]);
  });
}

async function expectLogins(node: ServerNode, { login }: Recording): Promise<void> {
  const client = await RespClient.connect(node.resp);
  const rejected = (code: string): ReplyError => new ReplyError(expect.stringContaining(code) as string);
  expect(await client.call('AUTH', 'ada', 'secret')).toBe('OK');
  expect(await client.call('GET', 'ada:missing')).toBeNull();
  expect(await client.call('GET', 'placed:checkpoint:')).toEqual(rejected('NOPERM'));
  // Unlike the keys, a token can't be made to last for more than ten years.
  if (Date.now() < login.expiresAtMs) {
    expect(await client.call('AUTH', 'web', login.token)).toBe('OK');
    expect(await client.call('GET', 'placed:checkpoint:')).toBe('together');
    expect(await client.call('GET', 'ada:missing')).toEqual(rejected('NOPERM'));
  } else {
    expect(await client.call('AUTH', 'web', login.token)).toEqual(rejected('WRONGPASS'));
  }
  expect(await client.call('AUTH', 'former', 'secret')).toEqual(rejected('WRONGPASS'));
  client.close();
}

async function settingOf(node: ServerNode, name: string): Promise<string> {
  return (await runOn<{ value: string }>(node, 'config', 'get', name)).value;
}

/** Compares what a backup has: the keys, rules, users, roles, placements and cluster settings. */
async function expectBackedUpState(node: ServerNode, recording: Recording): Promise<void> {
  await until(async () => {
    const { rules } = await runOn<{ rules: { coldKeys: number }[] }>(node, 'rules', 'list');
    return rules.some(({ coldKeys }) => coldKeys > 0);
  }, 'some keys are cold');
  await expectKeys(node, recording);
  expect(await readDefinitions(node)).toMatchObject(recording.definitions);
  await expectLogins(node, recording);
  expect(await settingOf(node, 'erase.withinMs')).toBe('86400000');
  expect(await settingOf(node, 'shards.splitLoad')).toBe('25000');
}

/** A data directory also has the keys' versions, which are the locks' fencing tokens, and the overrides of node settings. */
async function expectWholeState(node: ServerNode, recording: Recording): Promise<void> {
  await expectBackedUpState(node, recording);
  const keys = Object.keys(recording.versions);
  expect(await withClients(node, (_, cache) => readVersions(cache, keys))).toEqual(recording.versions);
  expect(await settingOf(node, 'limits.valueBytesMax')).toBe('2mb');
}

/** Reads the SDK's values, invalidates its tags and contends for its locks. This changes the data. */
function expectUsable(node: ServerNode, { sdk }: Recording): Promise<void> {
  return withClients(node, (_, cache) => checkSdkSamples(cache, sdk));
}

/** The release left the split so slow that it is still running. */
async function finishSplit(node: ServerNode): Promise<void> {
  expect(await splitOf(node)).toMatchObject({ state: 'running' });
  await runOn(node, 'config', 'reset', 'shards.copyBytesPerSecondMax');
  await until(async () => (await splitOf(node))?.state !== 'running', 'the split has ended');
  expect(await splitOf(node)).toMatchObject({ state: 'done' });
}

async function finishUpgrade(node: ServerNode): Promise<void> {
  const status = (): Promise<{ clusterVersion: number; target: number; shardsBehind: unknown[] }> =>
    runOn(node, 'upgrade', 'status');
  await until(async () => (await status()).target === KNOWN_VERSIONS.max, 'the node has reported its build');
  await runOn(node, 'upgrade', 'finish', '--yes');
  await expect
    .poll(status, { timeout: 60_000 })
    .toMatchObject({ clusterVersion: KNOWN_VERSIONS.max, shardsBehind: [] });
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

describe.each(releasedVersions())('version %s', (version) => {
  let files: Files;
  beforeAll(async () => void (files = await readArchive(archivePath(version))));

  it.each(DIRECTORIES)(
    'a node starts from its directory $directory, and finishes the split',
    async ({ directory, flags }) => {
      const recording = recordingIn(files, directory);
      const node = await start(await createNode(extract(files), directory, flags));
      await expectWholeState(node, recording);
      await finishSplit(node);
      await expectWholeState(node, recording);
      await expectUsable(node, recording);
    },
  );

  it.each(DIRECTORIES)(
    'its directory $directory keeps everything when the upgrade is finished during the split',
    async ({ directory, flags }) => {
      const recording = recordingIn(files, directory);
      const sandbox = extract(files);
      const node = await start(await createNode(sandbox, directory, flags));
      await finishUpgrade(node);
      // The log now has entries of both versions.
      await expectWholeState(await start(node), recording);
      await finishSplit(node);
      // A backup makes every shard write a checkpoint, which the next start loads.
      expect(await sandbox.run('backup', 'create', 'new', '--endpoint', node.grpc)).toMatchObject({
        code: 0,
      });
      await expectWholeState(await start(node), recording);
      await expectUsable(node, recording);
    },
  );

  it.each([
    { name: 'backup', flags: [] },
    { name: 'archive', flags: ['--key-file', 'archive.key'] },
  ])('its $name can be restored', async ({ name, flags }) => {
    const recording = recordingIn(files, name);
    const sandbox = extract(files);
    const node = await start(await createNode(sandbox, 'restored', EMPTY));
    const restored = await sandbox.run('restore', name, ...flags, '--yes', '--endpoint', node.grpc);
    expect(restored).toMatchObject({ code: 0 });
    await expectBackedUpState(node, recording);
    await expectUsable(node, recording);
  });

  it('its export can be imported', async () => {
    const sandbox = extract(files);
    const node = await start(await createNode(sandbox, 'imported', EMPTY));
    expect(await sandbox.run('import', 'export.jsonl', '--endpoint', node.grpc)).toMatchObject({ code: 0 });
    await expectKeys(node, recordingIn(files, 'data'));
    await expectUsable(node, recordingIn(files, 'data'));
  });

  it.each([
    { format: 16, message: /has format 16.*Nothing was changed.*quorate export.*quorate import/ },
    { format: 999, message: /format 999/ },
  ])(
    'its directory is rejected and left untouched if it has the format $format',
    async ({ format, message }) => {
      const changed = String(files.get('data/FORMAT')).replace(/format \d+/, `format ${format}`);
      const sandbox = extract(new Map([...files, ['data/FORMAT', Buffer.from(changed)]]));
      const before = checksumsIn(sandbox.path('data'));
      const node = await createNode(sandbox, 'data', []);
      node.start();
      expect((await node.running?.ended)?.code).toBe(78);
      expect(node.log()).toMatch(message);
      expect(checksumsIn(sandbox.path('data'))).toEqual(before);
    },
  );
});

// Recording takes as long as several of the tests above, and guards no data.
if (!IS_CI) {
  it('this build can be frozen, and reads its own archive', async () => {
    const files = await freezeThisBuild();
    const recording = recordingIn(files, 'data');
    const node = await start(await createNode(extract(files), 'data', []));
    await expectWholeState(node, recording);
    await finishSplit(node);
    await expectUsable(node, recording);
  });
}
