/**
 * Builds the image by executing the Dockerfile, and runs the services of `docker-compose.yml` and the proxy's sample from it
 * (docs/internals/testing.md#the-image). This process acts as the host, so the names `n1` to `n3` don't resolve in it.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync } from 'node:fs';
import net from 'node:net';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { parse } from 'yaml';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import { hasTool, Running, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { connect } from '../../../src/roots/sdk.js';
import { loadSettings } from '../../../src/settings/index.js';
import { Compose, readServices, type Service } from '../../support/containers/compose.js';
import { IMAGE, STAGES } from '../../support/containers/dockerfile.js';
import { buildImage, installNode } from '../../support/containers/image.js';

const NODES = ['n1', 'n2', 'n3'] as const;
/** The build downloads the dependencies. */
const BUILD_MS_MAX = 900_000;
const services = readServices('docker-compose.yml');

it('publishes and scrapes the ports that a node listens on in its container', () => {
  const scraped = readFileSync('deploy/prometheus/prometheus.yml', 'utf8');
  for (const name of NODES) {
    const environment = { ...IMAGE.environment, ...services[name]?.environment };
    const read = loadSettings({ flags: new Map(), environment, file: null, stored: null });
    expect(read).toMatchObject({
      ok: true,
      loaded: {
        settings: {
          data: '/data',
          resp: [
            { address: '0.0.0.0:7379', routing: 'forward' },
            { address: '0.0.0.0:7479', routing: 'moved' },
            { address: '0.0.0.0:7529', routing: 'sentinel' },
          ],
          http: '0.0.0.0:7700',
        },
        warnings: [],
      },
    });
    const inside = services[name]?.ports?.map((port) => port.split(':')[2]) ?? [];
    expect(inside).toEqual(['7600', '7379', '7479', '7529', '7700']);
    expect(IMAGE.ports).toEqual(expect.arrayContaining(inside));
    expect(scraped).toContain(`'${name}:7700'`);
  }
  const published = Object.values(services).flatMap((service) => service.ports ?? []);
  const outside = published.map((port) => /^127\.0\.0\.1:(\d+):/.exec(port)?.[1]);
  expect(outside).not.toContain(undefined);
  expect(new Set(outside).size).toBe(published.length);
});

it('builds the image in one service, which the others wait for instead of pulling the image', () => {
  const users = Object.entries(services).filter(([, { image }]) => image === services['token']?.image);
  expect(users.filter(([, { build }]) => build !== undefined).map(([name]) => name)).toEqual(['token']);
  const waitsForBuild = (name: string): boolean =>
    name === 'token' || Object.keys(services[name]?.depends_on ?? {}).some(waitsForBuild);
  for (const [name, service] of users)
    expect([name, service.pull_policy, waitsForBuild(name)]).toEqual([name, 'never', true]);
});

it('is accepted by docker-compose, which needs no container engine to check it', (context) => {
  if (!hasTool('docker-compose'))
    context.skip('docker-compose is not installed (apt-get install docker-compose)');
  const { status, stdout, stderr } = spawnSync('docker-compose', ['config'], { encoding: 'utf8' });
  expect([status, stderr]).toEqual([0, '']);
  const understood = parse(stdout) as { services: Record<string, Service> };
  expect(Object.keys(understood.services).sort()).toEqual(Object.keys(services).sort());
  expect(understood.services['n2']?.environment).toEqual(services['n2']?.environment);
});

/** Returns what this machine lacks for building and running the image, or undefined. */
function missingForImage(): string | undefined {
  if (spawnSync('unshare', ['--mount', '--net', 'ip', 'link', 'add', 'type', 'bridge']).status !== 0)
    return 'root, permission to create namespaces, and `ip` (apt-get install iproute2)';
  if (STAGES.some(({ nodeVersion }) => installNode(nodeVersion) === null))
    return "micromamba, to install the image's version of Node.js";
  return undefined;
}

describe('the image', () => {
  const missing = missingForImage();
  const sandbox = new Sandbox();
  let compose: Compose;
  /** The image's working directory, on this machine. */
  let installed: string;

  beforeAll(async () => {
    if (missing !== undefined) return;
    const image = await buildImage(STAGES, sandbox.path('image'));
    installed = image.root + IMAGE.directory;
    compose = new Compose(
      { ...services, ...readServices('deploy/proxy/compose.yml') },
      image,
      sandbox.path('volumes'),
    );
  }, BUILD_MS_MAX);
  beforeEach((context) => {
    if (missing !== undefined) context.skip(`needs ${missing}`);
  });
  afterAll(async () => {
    // It is undefined if the image wasn't built.
    await (compose as Compose | undefined)?.close();
    await sandbox.close();
  });

  async function up(): Promise<void> {
    expect(await (await compose.up('init')).ended).toMatchObject({ code: 0 });
  }

  it('has the license, and only packages that its bill of materials lists', () => {
    expect(readFileSync(`${installed}/LICENSE`, 'utf8')).toContain('Apache License');
    const read = (file: string): unknown => JSON.parse(readFileSync(`${installed}/${file}`, 'utf8'));
    const idOf = (manifest: unknown): string => {
      const { name, version } = manifest as { name: string; version: string };
      return `${name}@${version}`;
    };
    const listed = (read('dist/sbom.cdx.json') as { components: unknown[] }).components.map(idOf);
    const packages = readdirSync(installed, { recursive: true, encoding: 'utf8' })
      .filter((file) => /(^|\/)node_modules\/(@[^/]+\/)?[^/]+\/package\.json$/.test(file))
      .map((file) => idOf(read(file)));
    expect(packages).toContainEqual(expect.stringMatching(/^classic-level@/));
    expect(packages.filter((id) => !listed.includes(id))).toEqual([]);
  });

  it('forms a cluster that serves the host through the published ports', async () => {
    await up();
    for (const name of NODES) {
      const client = await RespClient.connect(await compose.publish(name, 7379));
      await until(async () => (await client.call('SET', name, 'v')) === 'OK', `${name} serves`);
      client.close();
      // The SDK can't reach the addresses that the nodes advertise, so it must work through any published port.
      const cache = await connect(`quorate://${await compose.publish(name, 7600)}?deadline=90s`);
      await cache.set('last', name);
      expect(await cache.getMany(['n1', 'last'])).toEqual(['v', name]);
      await cache.close();
    }
  });

  it('runs as an unprivileged user on a read-only file system', async () => {
    const script = `try { fs.mkdirSync('/tmp/a') } catch ({ code }) { console.log(code, process.getuid()) }`;
    expect(await compose.exec('n1', 'node', '-e', script)).toMatchObject({ out: 'EROFS 1000\n' });
  });

  it('has the `quorate` command, and the parts that are loaded on first use', async (context) => {
    expect(await compose.exec('n2', 'quorate', 'get', 'last')).toMatchObject({ code: 0, out: 'n3' });
    // Without the first two packages, a node would silently compress more slowly, and keep more memory.
    const imports = `require('lz4-napi'); require('koffi'); require('@aws-sdk/client-s3'); import('./dist/chaos/harness.js')`;
    expect(await compose.exec('n1', 'node', '-e', imports)).toMatchObject({ code: 0, err: '' });
    const http = await compose.publish('n1', 7700);
    const page = await (await fetch(`http://${http}/`)).text();
    const [, script = 'missing'] = /<script [^>]*src="([^"]+)"/.exec(page) ?? [];
    expect((await fetch(new URL(script, `http://${http}/`))).status).toBe(200);
    if (!hasTool('grpcurl')) context.skip('needs grpcurl (conda-forge: grpcurl)');
    const { ended } = new Running(
      spawn('grpcurl', ['-plaintext', await compose.publish('n1', 7600), 'list']),
    );
    expect(await ended).toMatchObject({ code: 0, out: expect.stringContaining('quorate.v1.Cache') });
  });

  it('runs the proxy, with the same health check', async () => {
    await compose.up('proxy');
    await compose.untilHealthy('proxy');
    const socket = net.connect(sandbox.path('volumes', 'proxy-socket', 'redis.sock'));
    socket.write('*2\r\n$3\r\nGET\r\n$2\r\nn1\r\n');
    expect(String(await once(socket, 'data'))).toBe('$1\r\nv\r\n');
    socket.destroy();
  });

  it('shuts down gracefully, and keeps its data for the next `docker compose up`', async () => {
    for (const [name, { code, out, err }] of Object.entries(await compose.down())) {
      expect(code, `${name}: ${out}${err}`).toBe(0);
      expect(out + err, name).not.toMatch(/EROFS|EACCES|Warning:/);
    }
    await up();
    expect(await compose.exec('n3', 'quorate', 'get', 'last', '--timeout', '90s')).toMatchObject({
      out: 'n3',
    });
  });

  it('restarts after all containers were killed, although each node is process 1 again', async () => {
    await compose.down('SIGKILL');
    await up();
    expect(await compose.exec('n1', 'quorate', 'get', 'last', '--timeout', '90s')).toMatchObject({
      out: 'n3',
    });
  });
});
