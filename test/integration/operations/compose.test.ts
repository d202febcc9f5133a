/**
 * Runs the cluster from `docker-compose.yml` as ordinary processes on local addresses. It uses the image's variables,
 * entry point, command and health check, and each service's environment and command. Images and networks aren't tested.
 * As in Docker, the names `n1` to `n3` resolve only in the services, and not in this process, which acts as the host.
 * Support for a read-only file system is checked by tracing the files that a node opens.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { spawnSync } from 'node:child_process';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { parse } from 'yaml';

import { connect } from '../../../src/roots/sdk.js';
import { loadSettings } from '../../../src/settings/index.js';
import {
  hasTool,
  nodePorts,
  Sandbox,
  until,
  type Ports,
  type Running,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';

interface Service {
  readonly build?: string;
  readonly image: string;
  readonly pull_policy?: string;
  readonly depends_on?: Readonly<Record<string, unknown>>;
  readonly command?: readonly string[];
  readonly environment?: Readonly<Record<string, string>>;
  readonly ports?: readonly string[];
}

const HAS_STRACE = hasTool('strace');
/** Calls that change a file system. */
const CHANGES = 'trace=openat,open,creat,mkdir,mkdirat,rename,renameat,renameat2,unlink,unlinkat,truncate';
const NODES = ['n1', 'n2', 'n3'] as const;
/** A preload script that stands in for Docker's DNS server. */
const RESOLVER = `for (const dns of [require('node:dns'), require('node:dns/promises')]) {
  const { lookup } = dns;
  dns.lookup = (host, ...rest) => lookup(/^n[123]$/.test(host) ? '127.0.0.1' : host, ...rest);
}
require('node:module').syncBuiltinESMExports();`;
const { services } = parse(readFileSync('docker-compose.yml', 'utf8'), { merge: true }) as {
  services: Record<string, Service>;
};
const dockerfile = readFileSync('Dockerfile', 'utf8').replaceAll('\\\n', ' ');

/** Returns the argument list of the last Dockerfile instruction with this name. */
function instruction(name: string): string[] {
  const text = dockerfile.split('\n').findLast((line) => line.startsWith(name));
  return JSON.parse(text?.slice(text.indexOf('[')) ?? 'null') as string[];
}

function imageEnvironment(): Record<string, string> {
  const text = /^ENV (.*)$/m.exec(dockerfile)?.[1] ?? '';
  return Object.fromEntries(text.split(' ').map((pair) => pair.split('=') as [string, string]));
}

let sandbox: Sandbox;
let ports: Ports[];
const running: Running[] = [];

beforeAll(async () => {
  sandbox = new Sandbox();
  ports = await nodePorts(NODES.length);
  writeFileSync(sandbox.path('resolver.cjs'), RESOLVER);
});
afterAll(() => sandbox.close());

/** Translates the ports of addresses such as `n2:7600`, and the file in the `token` volume, to their local equivalents. */
function here(text: string): string {
  return text
    .replace(/^\/\w+\/join-token$/, sandbox.path('join-token'))
    .replace(/\bn([123]):7600\b/g, (_, n) => `n${n}:${ports[Number(n) - 1]?.grpc}`);
}

function start(
  name: string,
  changes: Readonly<Record<string, string>> = {},
  tracer: readonly string[] = [],
): Running {
  const { environment = {}, command = instruction('CMD') } = services[name] ?? {};
  const variables = { ...imageEnvironment(), ...environment, ...changes, NODE_OPTIONS: '-r ./resolver.cjs' };
  const assignments = Object.entries(variables).map(([key, value]) => `${key}=${here(value)}`);
  return sandbox.start(command.map(here), { wrap: [...tracer, 'env', ...assignments] });
}

it('publishes, scrapes and probes the ports that a node listens on in its container', () => {
  expect(instruction('ENTRYPOINT')).toEqual(['node', 'dist/bin/quorate.js']);
  // So that `docker compose exec n1 quorate …` runs the same program.
  expect(dockerfile).toContain('ln -s /quorate/dist/bin/quorate.js /usr/local/bin/quorate');
  const scraped = readFileSync('deploy/prometheus/prometheus.yml', 'utf8');
  for (const name of NODES) {
    const environment = { ...imageEnvironment(), ...services[name]?.environment };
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
    expect(scraped).toContain(`'${name}:7700'`);
  }
  expect(instruction('HEALTHCHECK').join(' ')).toContain('127.0.0.1:7700/healthz');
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

it('copies only files that exist and that .dockerignore allows, including the license', () => {
  const copied = [...dockerfile.matchAll(/^COPY (?!--from)(.*) \S+$/gm)].flatMap(([, names = '']) =>
    names.split(' '),
  );
  const allowed = readFileSync('.dockerignore', 'utf8').split('\n');
  expect(copied.filter((name) => !existsSync(name) || !allowed.includes(`!${name}`))).toEqual([]);
  expect(dockerfile.slice(dockerfile.lastIndexOf('\nFROM '))).toMatch(/^COPY LICENSE /m);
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

it('forms a cluster with one init, serves clients on the host, passes health checks, and shuts down on request', async () => {
  expect(await start('token').ended).toMatchObject({ code: 0 });
  for (const [i, name] of NODES.entries()) {
    const { grpc, peer, resp, http } = ports[i] as Ports;
    const own = { QUORATE_GRPC: grpc, QUORATE_PEER: peer, QUORATE_RESP: resp, QUORATE_HTTP: http };
    const addresses = Object.entries(own).map(([key, port]) => [key, `127.0.0.1:${port}`]);
    const changes = {
      ...(Object.fromEntries(addresses) as Record<string, string>),
      QUORATE_DATA: sandbox.path(name),
    };
    // The tracer is the child, so that a signal hits the node.
    const tracer = ['strace', '-D', '-f', '-qq', '-e', CHANGES, '-o', sandbox.path('calls')];
    running.push(start(name, changes, i === 0 && HAS_STRACE ? tracer : []));
  }
  const isHealthy = (node: Ports): boolean => {
    const [, ...words] = instruction('HEALTHCHECK').map((word) => word.replace(':7700', `:${node.http}`));
    return spawnSync(process.execPath, words).status === 0;
  };
  await until(() => ports.every(isHealthy), 'all nodes are healthy');
  expect(await start('init').ended).toMatchObject({ code: 0 });
  // Every later `docker compose up` runs these two services again.
  for (const name of ['token', 'init']) expect(await start(name).ended).toMatchObject({ code: 0 });
  const clients = await Promise.all(ports.map(({ resp }) => RespClient.connect(`127.0.0.1:${resp}`)));
  await until(async () => (await clients[0]?.call('SET', 'k', 'v')) === 'OK', 'it serves');
  for (const client of clients) {
    expect(String(await client.call('GET', 'k'))).toBe('v');
    client.close();
  }
  // The SDK can't reach the addresses that the nodes advertise, so it must work through any published port.
  for (const { grpc } of ports) {
    const cache = await connect(`quorate://127.0.0.1:${grpc}?deadline=90s`);
    await cache.set('port', grpc);
    expect(await cache.getMany(['k', 'port'])).toEqual(['v', grpc]);
    await cache.close();
  }
  const ended = await Promise.all(running.map((node) => node.kill('SIGTERM')));
  expect(ended.map(({ code }) => code)).toEqual([0, 0, 0]);
});

it('writes only to its data directory, so everything else can be read-only', (context) => {
  if (!HAS_STRACE) context.skip('strace is not installed (apt-get install strace)');
  const calls = readFileSync(sandbox.path('calls'), 'utf8').split('\n');
  const changed = calls
    .filter((call) => !/\bopen(at)?\(/.test(call) || /O_WRONLY|O_RDWR|O_CREAT/.test(call))
    .flatMap((call) => [...call.matchAll(/"([^"]*)"/g)].map(([, file = '']) => file));
  const own = sandbox.path('n1');
  expect(changed.filter((file) => file.startsWith(own)).length).toBeGreaterThan(5);
  expect(changed.filter((file) => !file.startsWith(own) && !file.startsWith('/dev/'))).toEqual([]);
});
