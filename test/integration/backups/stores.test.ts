/**
 * Tests the `BackupStore` contract on a real directory and a real S3 server, and runs the built program against that
 * server. The server is SeaweedFS (`weed`, from conda-forge), which .ci/run installs. Without it, the S3 tests are
 * skipped.
 */
import { spawn, spawnSync } from 'node:child_process';
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { open, type FileHandle } from 'node:fs/promises';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { openStore } from '../../../src/adapters/disk/backup/index.js';
import { asChunks, joinChunks } from '../../../src/operations/backups/chunk-reader.js';
import { asTargetError } from '../../../src/operations/backups/errors.js';
import type { BackupStore } from '../../../src/operations/backups/target.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  until,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { seededBytes } from '../../support/runner/test-seed.js';

const HAS_SERVER = spawnSync('weed', ['version']).error === undefined;
const MIB = 1024 * 1024;
const SECRET = 'secret of the test';
const PORT_FLAGS = ['master', 'volume', 'filer', 's3'].flatMap((part) => [
  `-${part}.port`,
  `-${part}.port.grpc`,
]);

const sandbox = new Sandbox();
afterAll(async () => {
  vi.unstubAllEnvs();
  await sandbox.close();
});

async function keepsItsPromises(store: BackupStore): Promise<void> {
  expect((await store.list()).size).toBe(0);
  // For S3: one request, exactly one part, and two parts.
  const files = new Map([0, 5, 8 * MIB, 8 * MIB + 3].map((bytes) => [`a/${bytes}`, seededBytes(bytes)]));
  for (const [name, bytes] of files) await store.write(name, asChunks(bytes));
  async function* broken(): AsyncIterable<Uint8Array> {
    yield* asChunks(new Uint8Array(9 * MIB));
    throw new Error('the node is gone');
  }
  await expect(store.write('a/5', broken())).rejects.toThrow('the node is gone');
  expect(await store.list()).toEqual(new Map([...files].map(([name, { length }]) => [name, length])));
  for (const [name, bytes] of files) {
    expect(bytes.equals(await joinChunks(store.read(name, bytes.length))), name).toBe(true);
    if (bytes.length > 0)
      expect(Buffer.from(await joinChunks(store.read(name, 3, 1)))).toEqual(bytes.subarray(1, 4));
    await store.remove(name);
  }
  await store.remove('a/5');
  expect((await store.list()).size).toBe(0);
  await expect(joinChunks(store.read('a/5', 5))).rejects.toSatisfy(
    ({ code, name }: NodeJS.ErrnoException) => code === 'ENOENT' || name === 'NoSuchKey',
  );
}

it('a directory has only complete files', async () =>
  keepsItsPromises(await openStore(sandbox.path('new', 'folder'))));

it('a directory syncs a large file as it grows, so that no burst of writes stalls the log of a node on that disk', async () => {
  const store = await openStore(sandbox.path('growing'));
  const anyFile = await open(import.meta.filename);
  await anyFile.close();
  const datasync = vi.spyOn(Object.getPrototypeOf(anyFile) as FileHandle, 'datasync');
  const syncsBefore: number[] = [];
  async function* chunks(): AsyncIterable<Uint8Array> {
    for (let i = 0; i < 5; i++) {
      syncsBefore.push(datasync.mock.calls.length);
      yield* asChunks(new Uint8Array(2 * MIB));
    }
  }
  await store.write('a/shard', chunks()).finally(() => datasync.mockRestore());
  expect(syncsBefore).toEqual([0, 0, 1, 1, 2]);
});

it('H3 a directory on a full disk reports that the disk is full, and keeps no file', async () => {
  mkdirSync(sandbox.path('full', 'a'), { recursive: true });
  symlinkSync('/dev/full', sandbox.path('full', 'a', 'meta.tmp'));
  const store = await openStore(sandbox.path('full'));
  const error = await store.write('a/meta', asChunks(new Uint8Array(10))).catch((thrown: unknown) => thrown);
  expect(asTargetError(error, 'writing', store.name).code).toBe('DISK_FULL');
  expect((await store.list()).size).toBe(0);
});

describe.skipIf(!HAS_SERVER)('S3 (needs weed, the program of SeaweedFS)', () => {
  beforeAll(async () => {
    const ports = await freePorts(PORT_FLAGS.length);
    const identity = {
      name: 'test',
      credentials: [{ accessKey: 'test', secretKey: SECRET }],
      actions: ['Admin'],
    };
    writeFileSync(sandbox.path('s3.json'), JSON.stringify({ identities: [identity] }));
    mkdirSync(sandbox.path('weed'));
    const words = [
      ...'server -dir=weed -ip=127.0.0.1 -s3 -s3.config=s3.json -s3.port.iceberg=0 -master.telemetry=false'.split(
        ' ',
      ),
      ...'-master.volumeSizeLimitMB=64 -volume.max=32 -volume.minFreeSpace=0 -master.raftHashicorp'.split(
        ' ',
      ),
      `-filer.localSocket=${sandbox.path('filer.sock')}`,
      `-s3.localSocket=${sandbox.path('s3.sock')}`,
      ...PORT_FLAGS.map((flag, i) => `${flag}=${ports[i]}`),
    ];
    const server = spawn('weed', words, { cwd: sandbox.directory, stdio: 'ignore' });
    sandbox.alsoKill(server.pid as number);
    vi.stubEnv('AWS_ENDPOINT_URL', `http://127.0.0.1:${ports[PORT_FLAGS.indexOf('-s3.port')]}`);
    vi.stubEnv('AWS_REGION', 'us-east-1');
    vi.stubEnv('AWS_ACCESS_KEY_ID', 'test');
    vi.stubEnv('AWS_SECRET_ACCESS_KEY', SECRET);
    // This server creates a bucket when its administrator first writes to it.
    const store = await openStore('s3://backups');
    const takesWrites = (): Promise<boolean> =>
      store.write('first', asChunks(new Uint8Array(MIB))).then(
        () => true,
        () => false,
      );
    await until(takesWrites, 'the server for S3 takes writes');
  });

  it('a bucket has only complete files', async () =>
    keepsItsPromises(await openStore('s3://backups/a/path/')));

  it('the program writes and restores a backup and an archive in S3, and reports a wrong secret key', async () => {
    const [node] = (await createNodes(sandbox, 1, ['--single', '--shards', '2'])) as [ServerNode];
    node.start();
    await untilReady(node, 'the node is ready');
    const client = await RespClient.connect(node.resp);
    await client.call('MSET', 'a', '1', 'b', '2');
    const at = ['s3://backups/shop', '--endpoint', node.grpc];
    expect(await sandbox.run('backup', 'create', ...at, '--keep', '1')).toMatchObject({ code: 0 });
    await client.call('FLUSHALL');
    expect(await sandbox.run('restore', ...at)).toMatchObject({ code: 0 });
    expect(await client.call('MGET', 'a', 'b')).toEqual(['1', '2']);

    writeFileSync(sandbox.path('key'), 'k'.repeat(32));
    const archive = ['s3://backups/archive', '--endpoint', node.grpc, '--key-file', sandbox.path('key')];
    const archiving = sandbox.start(['backup', 'archive', ...archive, '--interval', '1s', '--json']);
    await archiving.untilPrinted('"kind":"backup"');
    await client.call('MSET', 'b', '3', 'c', '4');
    await archiving.untilPrinted('"keys":3}');
    const beforeFlush = new Date().toISOString();
    await client.call('FLUSHALL');
    await archiving.untilPrinted('"keys":0}');
    await archiving.kill();
    expect(await sandbox.run('restore', ...archive, '--at', beforeFlush)).toMatchObject({ code: 0 });
    expect(await client.call('MGET', 'a', 'b', 'c')).toEqual(['1', '3', '4']);
    client.close();
    vi.stubEnv('AWS_SECRET_ACCESS_KEY', 'wrong');
    const { code, err } = await sandbox.run('backup', 'list', 's3://backups/shop');
    expect([code, err]).toEqual([
      5,
      expect.stringMatching(/^quorate: .*signature.*\n.*AWS_SECRET_ACCESS_KEY/),
    ]);
  });
});
