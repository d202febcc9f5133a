/**
 * The local cluster's plan and directory: its shape, its ports, which directories are touched, and what is rejected.
 */
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { createServer, type AddressInfo } from 'node:net';
import os from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';

import * as platform from '../../../src/adapters/platform/index.js';
import { restartCommand } from '../../../src/cli/commands/dev/children.js';
import {
  findRunning,
  forgetRunning,
  inspectDirectory,
  prepareDirectory,
  wipeDirectory,
  writeRunning,
} from '../../../src/cli/commands/dev/data-directory.js';
import { checkPorts, decideShape, planNodes } from '../../../src/cli/commands/dev/plan.js';
import type { DevOptions } from '../../../src/cli/commands/dev/plan.js';
import { FakeCluster } from '../../support/clients/cluster-replies.js';
import { runCommand } from '../../support/clients/command-line.js';
import { skipWithout } from '../../support/platforms/features.js';

const SHAPE = { nodes: 3, shards: 16, replicas: 3 };
const OPTIONS: DevOptions = {
  asked: {},
  basePorts: { grpc: 7600, peer: 7650, resp: 7379, moved: 7479, sentinel: 7529, http: 7700 },
  data: './data/dev',
  fresh: false,
};

describe('the shape', () => {
  it('is three nodes, one shard and three replicas by default', () => {
    expect(decideShape({}, null, 'd')).toEqual({ ok: true, shape: { ...SHAPE, shards: 1 } });
    expect(decideShape({ nodes: 1 }, null, 'd')).toEqual({
      ok: true,
      shape: { nodes: 1, shards: 1, replicas: 1 },
    });
  });

  it('is the stored one unless another is requested', () => {
    expect(decideShape({ shards: 16 }, SHAPE, 'd')).toEqual({ ok: true, shape: SHAPE });
  });

  it('rejects counts that differ from the stored ones', () => {
    expect(decideShape({ nodes: 5 }, SHAPE, 'd')).toMatchObject({
      ok: false,
      kind: 'rejected',
      problem: expect.stringContaining('--nodes 5'),
    });
  });

  it('rejects more replicas than nodes', () => {
    expect(decideShape({ nodes: 2, replicas: 3 }, null, 'd')).toMatchObject({ ok: false, kind: 'usage' });
  });
});

describe('the ports', () => {
  it('count up from the bases', () => {
    expect(planNodes(OPTIONS, 3)[2]).toMatchObject({
      addresses: {
        grpc: '127.0.0.1:7602',
        peer: '127.0.0.1:7652',
        resp: '127.0.0.1:7381',
        moved: '127.0.0.1:7481',
        sentinel: '127.0.0.1:7531',
        http: '127.0.0.1:7702',
      },
      directory: path.join('data', 'dev', 'n3'),
    });
    expect(checkPorts(planNodes(OPTIONS, 3))).toBeNull();
  });

  it('must not collide, and must be valid', () => {
    const meeting = { ...OPTIONS, basePorts: { ...OPTIONS.basePorts, http: 7601 } };
    expect(checkPorts(planNodes(meeting, 3))).toMatchObject({
      problem: expect.stringMatching(/port 7601 .*(http listener of node 1|grpc listener of node 2)/),
    });
    const high = { ...OPTIONS, basePorts: { ...OPTIONS.basePorts, resp: 65535 } };
    expect(checkPorts(planNodes(high, 3))).toEqual({
      problem: 'port 65536 (the resp listener of node 2) is out of range',
      next: 'choose a lower --base-resp',
    });
  });
});

describe('the restart line', () => {
  it('needs nothing but the data directory', () => {
    const node = planNodes({ ...OPTIONS, data: 'my data' }, 1)[0];
    if (!node) throw new Error('no node');
    const line = restartCommand(
      { self: [process.execPath, path.resolve('dist/bin/quorate.js')], platform },
      node,
    );
    expect(line).toMatch(/^node dist\/bin\/quorate\.js server --data (['"])my data\/n1\1$/);
  });
});

describe('the directory', () => {
  let directory = '';
  beforeEach(() => {
    directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-dev-'));
  });
  afterEach(() => rmSync(directory, { recursive: true, force: true }));

  it('is empty at first, and then belongs to the local cluster and stores its shape', () => {
    expect(inspectDirectory(path.join(directory, 'none'))).toEqual({ kind: 'empty' });
    expect(inspectDirectory(directory)).toEqual({ kind: 'empty' });
    prepareDirectory(platform, directory, SHAPE, []);
    expect(inspectDirectory(directory)).toEqual({ kind: 'ours', shape: SHAPE });
  });

  it('is not claimed if it contains other files, with or without a marker', () => {
    writeFileSync(path.join(directory, 'thesis.txt'), '');
    expect(inspectDirectory(directory)).toMatchObject({
      kind: 'foreign',
      problem: expect.stringContaining('thesis.txt'),
    });
    prepareDirectory(platform, directory, SHAPE, []);
    expect(inspectDirectory(directory)).toMatchObject({ kind: 'foreign' });
  });

  it('is rejected when its shape file is corrupt or newer', () => {
    const file = path.join(directory, 'dev-settings.json');
    writeFileSync(file, '{');
    expect(inspectDirectory(directory)).toMatchObject({
      kind: 'foreign',
      problem: expect.stringContaining('corrupt'),
    });
    writeFileSync(file, '{"format":2}');
    expect(inspectDirectory(directory)).toMatchObject({
      kind: 'foreign',
      problem: expect.stringContaining('newer'),
    });
  });

  it('is rejected with what to do next, on standard error, and so are impossible counts', async () => {
    const noCluster = new FakeCluster(() => expect.unreachable('no cluster is asked'));
    const run = (...words: string[]): ReturnType<typeof runCommand> =>
      runCommand(['dev', '--data', directory, ...words], noCluster);
    expect(await run('--nodes', '2', '--replicas', '3')).toEqual({
      code: 2,
      out: '',
      err:
        'quorate: --replicas 3 needs at least that many nodes, but --nodes is 2\n' +
        '  next: use --nodes 3 or --replicas 2\n',
    });
    writeFileSync(path.join(directory, 'thesis.txt'), '');
    const foreign = await run();
    expect(foreign).toMatchObject({ code: 78, out: '' });
    expect(foreign.err).toMatch(
      /contains "thesis\.txt"\)\n {2}next: choose a different directory with --data DIR\n$/,
    );
  });

  it('is not touched if a rule is wrong, also if npm has kept the flag and passed on its value', async () => {
    const noCluster = new FakeCluster(() => expect.unreachable('no cluster is asked'));
    const errorOf = async (...words: string[]): Promise<string> =>
      (await runCommand(['dev', '--data', directory, ...words], noCluster)).err;
    expect(await errorOf('--rule', 'a:*,evict=mru', '--rule', 'b:*,evict=lfu')).toContain('--rule: evict: ');
    const withEmpty = ['--rule', 'a:*,evict=lfu', '--rule', ''];
    expect(await errorOf(...withEmpty)).toContain('got ""');
    expect((await runCommand(['server', '--data', directory, ...withEmpty], noCluster)).err).toContain(
      'expected a rule such as',
    );
    expect(await errorOf('a:*,evict=mru')).toContain('too many arguments');
    vi.stubEnv('npm_config_rule', 'true');
    onTestFinished(() => void vi.unstubAllEnvs());
    expect(await errorOf('b:*,evict=lfu', 'a:*,evict=mru')).toContain('--rule: evict: ');
    expect(readdirSync(directory)).toEqual([]);
  });

  it('has only the files of the local cluster removed by a wipe', () => {
    prepareDirectory(platform, directory, SHAPE, []);
    mkdirSync(path.join(directory, 'n1'));
    writeFileSync(path.join(directory, 'n1', 'x'), '');
    writeFileSync(path.join(directory, 'keep'), '');
    wipeDirectory(directory);
    expect(readdirSync(directory)).toEqual(['keep']);
  });

  it('is in use only while a listed process exists and its port is open', async () => {
    const server = createServer((socket) => socket.destroy());
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const grpc = `127.0.0.1:${(server.address() as AddressInfo).port}`;
    const node = {
      id: 1,
      pid: process.pid,
      grpc,
      resp: 'r',
      moved: 'm',
      sentinel: 's',
      http: 'h',
      data: 'n1',
    };
    writeRunning(platform, directory, [{ ...node, pid: 2 ** 30 }]);
    expect(await findRunning(directory)).toBe(0);
    writeRunning(platform, directory, [node]);
    expect(await findRunning(directory)).toBe(process.pid);
    await new Promise((resolve) => server.close(resolve));
    expect(await findRunning(directory)).toBe(0);
  });

  it('is not blocked by a dev.json whose pid and port now belong to other programs', async (context) => {
    skipWithout('/proc', context);
    const server = createServer((socket) => socket.destroy());
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    const { port } = server.address() as AddressInfo;
    prepareDirectory(platform, directory, SHAPE, []);
    const addresses = { grpc: `127.0.0.1:${port}`, resp: 'r', moved: 'm', sentinel: 's', http: 'h' };
    writeRunning(platform, directory, [{ id: 1, pid: process.pid, ...addresses, data: 'n1' }]);
    const noCluster = new FakeCluster(() => expect.unreachable('no cluster is asked'));
    // The port check comes after the directory check, and ends the run before any node is started.
    const words = ['dev', '--data', directory, '--nodes', '1', '--base-grpc', String(port)];
    const { err } = await runCommand(words, noCluster);
    await new Promise((resolve) => server.close(resolve));
    expect(err).toContain(`port ${port} on 127.0.0.1 (the grpc listener of node 1) is in use`);
  });

  it('is empty if a first start was killed while it wrote the shape file', () => {
    writeFileSync(path.join(directory, 'dev-settings.json.tmp'), '{');
    expect(inspectDirectory(directory)).toEqual({ kind: 'empty' });
  });

  it('lists the running nodes whole, and forgets them', async () => {
    prepareDirectory(platform, directory, SHAPE, []);
    const addresses = { grpc: 'g', resp: 'r', moved: 'm', sentinel: 's', http: 'h' };
    const node = { id: 1, pid: process.pid, ...addresses, data: path.join(directory, 'n1') };
    writeRunning(platform, directory, [node]);
    expect(JSON.parse(readFileSync(path.join(directory, 'dev.json'), 'utf8'))).toEqual({ nodes: [node] });
    expect(await findRunning(directory)).toBe(0);
    forgetRunning(directory);
    expect(existsSync(path.join(directory, 'dev.json'))).toBe(false);
  });
});
