/** Tests `quorate dev`: the ready line, dev.json, its startup errors, and that no process outlives it. */
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import net from 'node:net';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { nodePorts, isAlive, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import { skipWithout } from '../../support/platforms/features.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

interface DevJson {
  readonly nodes: readonly {
    id: number;
    pid: number;
    grpc: string;
    resp: string;
    moved: string;
    sentinel: string;
    http: string;
    data: string;
  }[];
}

let sandbox: Sandbox;
let bases: string[] = [];

beforeEach(async () => {
  sandbox = new Sandbox();
  bases = await baseFlags();
});
afterEach(() => sandbox.close());

/** Returns flags for base ports, each with free ports for three nodes. */
async function baseFlags(): Promise<string[]> {
  const ports = await freePorts(18);
  const names = [
    '--base-grpc',
    '--base-peer',
    '--base-resp',
    '--base-moved',
    '--base-sentinel',
    '--base-http',
  ];
  return names.flatMap((name, i) => [name, `${ports[3 * i]}`]);
}

function devJson(directory = 'dev'): DevJson {
  const list = JSON.parse(readFileSync(sandbox.path(directory, 'dev.json'), 'utf8')) as DevJson;
  for (const { pid } of list.nodes) sandbox.alsoKill(pid);
  return list;
}

describe('quorate dev', () => {
  it('becomes ready, serves through every node, shuts down gracefully, and restarts, even with all ports changed', async () => {
    const words = ['dev', '--data', 'dev', '--shards', '16'];
    const first = sandbox.start([...words, ...bases]);
    await first.untilPrinted('quorate: ready, 3 nodes, 16 shards\n');
    const { nodes } = devJson();
    expect(nodes.map((node) => node.id)).toEqual([1, 2, 3]);
    const grpc = nodes.map((node) => node.grpc).join(', ');
    await first.untilPrinted(`quorate: the SDK and gRPC clients: ${grpc}\n`);
    await first.untilPrinted('quorate: the console: http://127.0.0.1:');
    for (const node of nodes) {
      expect(isAlive(node.pid)).toBe(true);
      const client = await RespClient.connect(node.resp);
      expect(await client.call('SET', `from:${node.id}`, 'kept')).toBe('OK');
      client.close();
      const ofCluster = await RespClient.connect(node.moved);
      await expect.poll(() => ofCluster.call('CLUSTER', 'INFO')).toContain('cluster_state:ok');
      expect(await ofCluster.call('CLUSTER', 'NODES')).toContain(`${node.moved}@`);
      ofCluster.close();
      const sentinel = await RespClient.connect(node.sentinel);
      expect(await sentinel.call('ROLE')).toEqual(['sentinel', ['mymaster']]);
      sentinel.close();
      expect((await fetch(`http://${node.http}/readyz`)).status).toBe(200);
    }
    expect((await first.kill('SIGINT')).code).toBe(0);
    expect(nodes.filter((node) => isAlive(node.pid))).toEqual([]);
    expect(existsSync(sandbox.path('dev', 'dev.json'))).toBe(false);

    for (const flags of [bases, await baseFlags()]) {
      const later = sandbox.start([...words, ...flags]);
      await later.untilPrinted('quorate: ready, 3 nodes, 16 shards\n');
      for (const { resp } of devJson().nodes) {
        const client = await RespClient.connect(resp);
        for (const id of [1, 2, 3]) expect(await client.call('GET', `from:${id}`)).toBe('kept');
        client.close();
      }
      await later.kill('SIGTERM');
    }
  });

  it('reports a dead node and keeps the others running, and its children exit when it is killed', async () => {
    const dev = sandbox.start(['dev', '--shards', '4', ...bases]);
    await dev.untilPrinted('quorate: ready, 3 nodes, 4 shards\n');
    const { nodes } = devJson('data/dev');
    const [victim, ...others] = nodes;
    process.kill(victim?.pid ?? 0, 'SIGKILL');
    await until(() => /node 1 \(pid \d+\) exited: killed by SIGKILL/.test(dev.err), 'the death is told');
    await until(
      () => /node \S*quorate\.js server --data data\/dev\/n1\n/.test(dev.err),
      'the restart line is printed',
    );
    for (const node of others) expect(isAlive(node.pid)).toBe(true);
    // The dead node was probably the coordinator. `node list` waits for its successor, but `status` wouldn't.
    expect(await sandbox.run('node', 'list')).toMatchObject({ code: 0 });
    const status = await sandbox.run('status');
    expect(status.code).not.toBe(0);
    expect(status.out).toContain(': 3 nodes, 4 shards, ');

    await dev.kill('SIGKILL');
    await until(() => !nodes.some((node) => isAlive(node.pid)), 'the children end too');
  });

  it('keeps a second run out even without dev.json, and starts right after it was killed', async (context) => {
    skipWithout('/proc', context);
    const words = ['dev', '--data', 'dev', '--nodes', '1', '--shards', '1'];
    const first = sandbox.start([...words, ...bases]);
    await first.untilPrinted('quorate: ready, 1 node, 1 shard\n');
    const pid = devJson().nodes[0]?.pid ?? 0;
    rmSync(sandbox.path('dev', 'dev.json'));
    expect(await sandbox.run(...words, '--fresh', ...(await baseFlags()))).toMatchObject({
      code: 78,
      err: expect.stringContaining(`in use by process ${pid}`),
    });

    await first.kill('SIGKILL');
    const second = sandbox.start([...words, ...bases]);
    await second.untilPrinted('quorate: ready, 1 node, 1 shard\n');
    await second.kill('SIGINT');
  });

  it('reports a port that is in use before it starts anything', async () => {
    const server = net.createServer();
    const port = Number(bases[5]) + 1; // RESP of node 2
    await new Promise<void>((resolve) => server.listen(port, '127.0.0.1', resolve));
    const { code, err } = await sandbox.run('dev', '--data', 'dev', ...bases);
    server.close();
    expect(code).toBe(69);
    expect(err).toContain(`port ${port} on 127.0.0.1 (the resp listener of node 2) is in use`);
    expect(existsSync(sandbox.path('dev'))).toBe(false);
  });

  it('rejects counts that differ from the stored ones, and wipes only its own data', async () => {
    const dev = sandbox.start(['dev', '--data', 'dev', '--nodes', '1', '--shards', '2', ...bases]);
    await dev.untilPrinted('quorate: ready, 1 node, 2 shards\n');
    devJson();
    await dev.kill('SIGINT');
    expect(await sandbox.run('dev', '--data', 'dev', '--nodes', '3', ...bases)).toMatchObject({
      code: 78,
      err: expect.stringContaining('--nodes 1 --shards 2 --replicas 1'),
    });
    writeFileSync(sandbox.path('dev', 'thesis.txt'), 'years of work');
    expect(await sandbox.run('dev', '--data', 'dev', '--fresh', ...bases)).toMatchObject({
      code: 78,
      err: expect.stringContaining('thesis.txt'),
    });
    expect(readFileSync(sandbox.path('dev', 'thesis.txt'), 'utf8')).toBe('years of work');
  });
});

describe('a server', () => {
  it('refuses to start if a port or directory is in use, and reports which one', async () => {
    const [one, two] = await nodePorts(2);
    const grpc = `127.0.0.1:${one?.grpc}`;
    const flags = [
      '--grpc',
      grpc,
      '--peer',
      `127.0.0.1:${one?.peer}`,
      '--resp',
      `127.0.0.1:${one?.resp}`,
      '--http',
      `127.0.0.1:${one?.http}`,
    ];
    const server = sandbox.start(['server', '--data', 'a', '--single', '--shards', '1', ...flags]);
    await until(
      async () => (await runInProcess('node', 'show', '--endpoint', grpc)).code === 0,
      'the node answers',
    );

    const samePort = await sandbox.run('server', '--data', 'b', ...flags);
    expect(samePort.code).toBe(69);
    expect(samePort.out).toContain(grpc);

    const sameDirectory = await sandbox.run('server', '--data', 'a', '--grpc', `127.0.0.1:${two?.grpc}`);
    expect(sameDirectory.code).toBe(78);
    expect(sameDirectory.out).toContain('the data directory a is in use by another process');

    expect((await server.kill('SIGTERM')).code).toBe(0);
  });

  it('rejects a data directory in a newer format with a specific error', async () => {
    const [ports] = await nodePorts(1);
    const flags = [
      '--grpc',
      `127.0.0.1:${ports?.grpc}`,
      '--peer',
      `127.0.0.1:${ports?.peer}`,
      '--resp',
      `127.0.0.1:${ports?.resp}`,
      '--http',
      `127.0.0.1:${ports?.http}`,
    ];
    const server = sandbox.start(['server', '--data', 'a', '--single', '--shards', '1', ...flags]);
    await until(
      async () => (await runInProcess('node', 'show', '--endpoint', `127.0.0.1:${ports?.grpc}`)).code === 0,
      'the node answers',
    );
    await server.kill('SIGTERM');
    const file = sandbox.path('a', 'FORMAT');
    writeFileSync(file, readFileSync(file, 'utf8').replace(/\d+/, '999'));
    const newer = await sandbox.run('server', '--data', 'a');
    expect(newer.code).toBe(78);
    expect(newer.out).toMatch(/999/);
  });

  it('listens on external addresses only if configured to, and then needs an advertised host', async () => {
    expect(await sandbox.run('server', '--data', 'a', '--grpc', '0.0.0.0:7600')).toMatchObject({
      code: 2,
      err: expect.stringContaining('--insecure'),
    });
    expect(await sandbox.run('server', '--data', 'a', '--grpc', '0.0.0.0:7600', '--insecure')).toMatchObject({
      code: 2,
      err: expect.stringContaining('--advertise-host'),
    });
    expect(existsSync(sandbox.path('a'))).toBe(false);
  });
});
