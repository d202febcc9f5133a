/** This build reads the data directory and the backup that each released version wrote (test/releases). */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  Sandbox,
  startCluster,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import {
  readArchive,
  releasedVersions,
  type Files,
  type RecordedReplies,
} from '../../releases/release-archive.js';

describe.each(releasedVersions())('version %s', (version) => {
  const sandbox = new Sandbox();
  let files: Files;

  beforeAll(async () => {
    files = await readArchive(version);
    for (const [name, bytes] of files) {
      mkdirSync(path.dirname(sandbox.path(name)), { recursive: true });
      writeFileSync(sandbox.path(name), bytes, { mode: 0o600 });
    }
  });
  afterAll(() => sandbox.close());

  async function expectRecordedData(node: ServerNode, recording: string): Promise<void> {
    const recorded = JSON.parse(String(files.get(recording))) as RecordedReplies;
    const client = await RespClient.connect(node.resp);
    const actual: RecordedReplies = [];
    for (const [command] of recorded) actual.push([command, await client.call(...command)]);
    expect(actual).toEqual(recorded);
    expect(await client.call('SET', 'new', 'value')).toBe('OK');
    expect((await sandbox.run('rules', 'list', '--endpoint', node.grpc)).out).toContain('limited:');
    expect((await sandbox.run('place', 'list', '--endpoint', node.grpc)).out).toContain('placed:');
  }

  it('a node starts from its data directory', async () => {
    const [node] = (await createNodes(sandbox, 1, ['--data', sandbox.path('data')])) as [ServerNode];
    node.start();
    await untilReady(node, 'the node is ready');
    await expectRecordedData(node, 'data.json');
  });

  it('its backup can be restored', async () => {
    const [node] = (await createNodes(sandbox, 1)) as [ServerNode];
    await startCluster(sandbox, [node], 1, ['--replicas', '1']);
    const restore = ['restore', 'backup', '--key-file', 'backup.key', '--yes', '--endpoint', node.grpc];
    expect(await sandbox.run(...restore)).toMatchObject({ code: 0 });
    await expectRecordedData(node, 'backup.json');
  });
});
