/** Servers whose host names resolve late and then change their IP address, as pods do, with TLS and a password. */
import { rmSync, writeFileSync } from 'node:fs';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { nodePorts, Sandbox, until, type Running } from '../../../chaos/processes/process-cluster.js';
import { must } from '../../../src/foundation/base/index.js';
import { DnsServer } from '../../support/processes/dns-server.js';

const NAMES = ['n0.test', 'n1.test', 'n2.test'];
const sandbox = new Sandbox();
afterAll(() => sandbox.close());

it('init, --join and peers follow host names that resolve late or to a new IP address', async ({ skip }) => {
  skip(process.platform !== 'linux', 'only Linux has loopback addresses other than 127.0.0.1');
  const ports = await nodePorts(NAMES.length);
  const endpoints = ports.map(({ grpc }, i) => `${NAMES[i]}:${grpc}`);
  const dns = await DnsServer.start();
  onTestFinished(() => dns.close());
  const publish = (...addresses: string[]): void =>
    NAMES.forEach((name, i) => dns.records.set(name, { ipv4: must(addresses[i], 'address') }));
  const { wrap } = dns;
  const start = (words: string): Running => sandbox.start(`${words} --tls-ca ca.crt`.split(' '), { wrap });
  const cli = (words: string): Running =>
    start(`${words} --endpoint ${endpoints.join()} --user admin --password-file password`);
  const server = (i: number, ip: string): Running => {
    const listeners = (['grpc', 'peer', 'resp', 'http'] as const).map(
      (name) => `--${name} ${ip}:${ports[i]?.[name]}`,
    );
    return start(
      `server --data n${i} ${listeners.join(' ')} --advertise-host ${NAMES[i]} --join ${endpoints.join()} ` +
        '--tls-cert n0.test.crt --tls-key n0.test.key --auth-admin-password-file password',
    );
  };
  const untilLiveNodes = (ids: string): Promise<void> =>
    until(async () => {
      const { out } = await cli('node list --json').ended;
      const { nodes = [] } = JSON.parse(out) as {
        nodes?: { id: number; alive: boolean; replicas: number }[];
      };
      return nodes.map(({ id, alive, replicas }) => (alive && replicas === 2 ? id : '?')).join() === ids;
    }, `the nodes are ${ids}`);
  writeFileSync(sandbox.path('password'), 'a password for this test');
  await sandbox.run('cert', 'ca', '--dir', '.');
  await sandbox.run('cert', 'node', ...NAMES, '--dir', '.');

  const servers = NAMES.map((_, i) => server(i, `127.0.0.${i + 2}`));
  const init = cli('init --nodes 3 --if-needed --wait 2m');
  await until(
    () => [init, ...servers].every(({ out, err }) => `${out}${err}`.includes('DNS has no address for n')),
    'every process has failed to resolve a name',
  );
  publish('127.0.0.2', '127.0.0.3', '127.0.0.4');
  expect(await init.ended).toMatchObject({ code: 0, out: expect.stringContaining('3 nodes') as string });
  expect(await cli('set greeting hello').ended).toMatchObject({ code: 0 });
  expect((await cli('init --nodes 3 --if-needed').ended).out).toContain('already exists');

  // Two servers swap their IP addresses, so the quorum depends on resolving the names again.
  await Promise.all(servers.slice(1).map((running) => running.kill()));
  const swapped = [server(1, '127.0.0.4'), server(2, '127.0.0.3')];
  publish('127.0.0.2', '127.0.0.4', '127.0.0.3');
  await untilLiveNodes('1,2,3');

  await must(swapped[1], 'server').kill();
  rmSync(sandbox.path('n2'), { recursive: true });
  server(2, '127.0.0.5');
  publish('127.0.0.2', '127.0.0.4', '127.0.0.5');
  await untilLiveNodes('1,2,4');
  expect((await cli('get greeting').ended).out).toContain('hello');
}, 240_000);

it('a node restarts and serves writes while DNS answers for no name', async () => {
  const ports = await nodePorts(NAMES.length);
  const dns = await DnsServer.start();
  onTestFinished(() => dns.close());
  for (const name of NAMES) dns.records.set(name, { ipv4: '127.0.0.1' });
  const join = ports.map(({ grpc }, i) => `${NAMES[i]}:${grpc}`).join();
  const start = (words: string): Running => sandbox.start(words.split(' '), { wrap: dns.wrap });
  const cli = (words: string): Running['ended'] =>
    start(`${words} --endpoint 127.0.0.1:${ports[1]?.grpc}`).ended;
  const server = (i: number): Running => {
    const listeners = (['grpc', 'peer', 'resp', 'http'] as const).map(
      (name) => `--${name} localhost:${ports[i]?.[name]}`,
    );
    return start(
      `server --data silent${i} ${listeners.join(' ')} --advertise-host ${NAMES[i]} --join ${join} ` +
        '--insecure --join-token-file token',
    );
  };
  await sandbox.run('join-token', '--new-cluster', '--out', 'token');
  const servers = NAMES.map((_, i) => server(i));
  expect(await cli('init --nodes 3 --if-needed --wait 2m')).toMatchObject({ code: 0 });
  await until(async () => (await cli('doctor')).code === 0, 'the cluster is healthy');

  for (const name of NAMES) dns.records.set(name, 'silent');
  await Promise.all(servers.slice(1).map((running) => running.kill()));
  const restarted = server(1);
  await until(async () => (await cli('set greeting hello')).code === 0, 'a write succeeds');
  await until(() => `${restarted.out}${restarted.err}`.includes('a DNS lookup'), 'the log names DNS');
  // The nodes' names don't resolve for the CLI either.
  expect((await cli('doctor')).out).toMatch(/DNS lookups are slow or fail .*on this machine \(DNS /);
}, 240_000);

it('a server with port 0 advertises the ports that it listens on, and other servers can join it', async () => {
  const server = (name: string, ...words: string[]): Running =>
    sandbox.start(['server', '--data', name, '--grpc', '127.0.0.1:0', '--log-format', 'json', ...words]);
  const first = server('any1', '--single');
  const listening = (): string | undefined =>
    /"grpc":"(127\.0\.0\.1:[1-9]\d*)"/.exec(first.out + first.err)?.[1];
  await until(() => listening() !== undefined, 'the server logs its address');
  const endpoint = must(listening(), 'address');
  server('any2', '--join', endpoint);
  let out = '';
  await until(async () => {
    ({ out } = await sandbox.run('node', 'list', '--json', '--endpoint', endpoint));
    return out.match(/"alive": true/g)?.length === 2;
  }, 'both nodes are up');
  expect(out).not.toContain(':0"');
});
