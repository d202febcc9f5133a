/**
 * What is checked in real containers, in order. This process acts as the host, so it uses the published ports, and the names
 * `n1` to `n3` don't resolve in it.
 */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';

import { RespClient, type Reply } from '../../chaos/clients/resp-client.js';
import { until, type Finished } from '../../chaos/processes/process-cluster.js';
import { connect } from '../../src/roots/sdk.js';
import { attempt, IMAGE_NAME, succeed, type Engine } from './engine.js';

const NODES = ['n1', 'n2', 'n3'];
const COMPOSE_FILES = ['--file', 'docker-compose.yml', '--file', 'deploy/proxy/compose.yml'];
const SINGLE_PORT = 6390;
const STACK_TRACE = /^\s+at .*:\d+/m;

/** The containers of one run. They have their own names and volumes, so a cluster that a user has started is left alone. */
export class Containers {
  readonly project = `quorate-test-${randomUUID().slice(0, 8)}`;
  readonly single = `${this.project}-single`;
  private isRemoved = false;

  constructor(private readonly engine: Engine) {}

  docker(...words: string[]): Promise<string> {
    assert.ok(!this.isRemoved, 'the run was interrupted');
    return succeed([this.engine.program, ...words]);
  }

  compose(...words: string[]): Promise<string> {
    return succeed([...this.engine.compose, '--project-name', this.project, ...COMPOSE_FILES, ...words]);
  }

  /** Runs a container of the image until it exits. */
  run(options: readonly string[], ...words: string[]): Promise<Finished> {
    return attempt([this.engine.program, 'run', '--rm', ...options, IMAGE_NAME, ...words]);
  }

  nameOf(service: string): string {
    return `${this.project}-${service}-1`;
  }

  exec(service: string, ...words: string[]): Promise<string> {
    return this.docker('exec', this.nameOf(service), ...words);
  }

  async logOf(name: string): Promise<string> {
    const { out, err } = await attempt([this.engine.program, 'logs', name]);
    return out + err;
  }

  async untilHealthy(name: string): Promise<void> {
    await until(async () => {
      const state = await this.docker(
        'inspect',
        '--format',
        '{{.State.Status}} {{.State.Health.Status}}',
        name,
      );
      assert.match(state, /^running (starting|healthy)$/, `${name} is ${state}`);
      return state === 'running healthy';
    }, `${name} is healthy`);
  }

  /** The proxy depends on every service that uses the image. The others would have to be pulled. */
  async up(): Promise<void> {
    assert.ok(!this.isRemoved, 'the run was interrupted');
    await this.compose('up', '--detach', '--no-build', 'proxy');
    await this.untilHealthy(this.nameOf('proxy'));
  }

  async remove(): Promise<void> {
    this.isRemoved = true;
    await attempt([this.engine.program, 'rm', '--force', '--volumes', this.single]);
    await this.compose('down', '--volumes', '--timeout', '0');
  }
}

async function callAt(port: number, ...words: string[]): Promise<Reply> {
  const client = await RespClient.connect(`127.0.0.1:${port}`);
  return client.call(...words).finally(() => client.close());
}

function untilReply(port: number, words: string[], expected: Reply): Promise<void> {
  const isExpected = async (): Promise<boolean> => (await callAt(port, ...words).catch(String)) === expected;
  return until(isExpected, `port ${port} replies to ${words.join(' ')} with ${String(expected)}`);
}

async function hasLicenseAndListedPackages(containers: Containers): Promise<void> {
  const script = `const read = (file) => fs.readFileSync(file, 'utf8');
    const idOf = ({ name, version }) => name + '@' + version;
    const manifests = fs.globSync('**/node_modules/{*,@*/*}/package.json');
    console.log(JSON.stringify({
      license: read('LICENSE'),
      listed: JSON.parse(read('dist/sbom.cdx.json')).components.map(idOf),
      installed: manifests.map((file) => idOf(JSON.parse(read(file)))),
    }));`;
  const { code, out, err } = await containers.run(['--entrypoint', 'node'], '-e', script);
  assert.equal(code, 0, err);
  const { license, listed, installed } = JSON.parse(out) as {
    license: string;
    listed: string[];
    installed: string[];
  };
  assert.match(license, /Apache License/);
  assert.ok(installed.some((id) => id.startsWith('classic-level@')));
  assert.deepEqual(
    installed.filter((id) => !listed.includes(id)),
    [],
  );
}

/** Starts `server --single` with a published port, calls `check`, and removes the container. */
async function withSingle(
  containers: Containers,
  flags: readonly string[],
  check: () => Promise<void>,
): Promise<void> {
  const options = ['--detach', '--name', containers.single, '-p', `127.0.0.1:${SINGLE_PORT}:7379`];
  await containers.docker('run', ...options, IMAGE_NAME, 'server', '--single', ...flags);
  await containers.untilHealthy(containers.single);
  await check();
  await containers.docker('rm', '--force', '--volumes', containers.single);
}

async function servesAlone(containers: Containers): Promise<void> {
  await withSingle(containers, [], async () => {
    assert.match(await containers.logOf(containers.single), /published port.*--grpc 0\.0\.0\.0:7600/);
    await assert.rejects(callAt(SINGLE_PORT, 'PING'));
  });
  const advised = ['--grpc', '0.0.0.0:7600', '--advertise-host', '127.0.0.1', '--insecure'];
  await withSingle(containers, advised, async () => {
    await untilReply(SINGLE_PORT, ['SET', 'key', 'value'], 'OK');
    assert.doesNotMatch(await containers.logOf(containers.single), /published port/);
  });
}

async function explainsReadOnlyRoot(containers: Containers): Promise<void> {
  const words = ['context', 'set', 'test', '--endpoint', 'n1:7600'];
  const { code, err } = await containers.run(['--read-only'], ...words);
  assert.notEqual(code, 0);
  assert.doesNotMatch(err, STACK_TRACE);
  assert.match(err, /read-only[^]*QUORATE_CONTEXTS/);
  const advised = await containers.run(
    ['--read-only', '--env', 'QUORATE_CONTEXTS=/data/contexts.json'],
    ...words,
  );
  assert.equal(advised.code, 0, advised.err);
}

async function formsCluster(containers: Containers): Promise<void> {
  await containers.up();
  for (const [i, name] of NODES.entries()) {
    await untilReply(7379 + i, ['SET', name, 'v'], 'OK');
    // The SDK can't reach the addresses that the nodes advertise, so it must work through any published port.
    const cache = await connect(`quorate://127.0.0.1:${7600 + i}?deadline=90s`);
    await cache.set('last', name);
    assert.deepEqual(await cache.getMany(['n1', 'last']), ['v', name]);
    await cache.close();
  }
}

async function isUnprivileged(containers: Containers): Promise<void> {
  const script = `try { fs.mkdirSync('/home/node/a') } catch ({ code }) { console.log(code, process.getuid()) }`;
  assert.equal(await containers.exec('n1', 'node', '-e', script), 'EROFS 1000');
  assert.match(await containers.exec('n1', 'cat', '/proc/1/status'), /^CapBnd:\s+0+$[^]*^NoNewPrivs:\s+1$/m);
}

async function hasAllParts(containers: Containers): Promise<void> {
  assert.equal(await containers.exec('n2', 'quorate', 'get', 'last'), 'n3');
  // Without the first package, a node would silently keep more memory.
  const imports = `require('koffi'); require('lz4-napi'); require('@aws-sdk/client-s3'); import('./dist/chaos/harness.js')`;
  await containers.exec('n1', 'node', '-e', imports);
  const page = await (await fetch('http://127.0.0.1:7700/')).text();
  const [, script = 'missing'] = /<script [^>]*src="([^"]+)"/.exec(page) ?? [];
  assert.equal((await fetch(new URL(script, 'http://127.0.0.1:7700/'))).status, 200);
  assert.match(await succeed(['grpcurl', '-plaintext', '127.0.0.1:7600', 'list']), /quorate\.v1\.Cache/);
}

/** As in the proxy's sample, the client is another container that mounts the socket's volume. */
async function readThroughProxy(containers: Containers): Promise<void> {
  const script = `net.connect('/socket/redis.sock').on('data', (reply) => {
    fs.writeSync(1, reply);
    process.exit();
  }).write('GET last\\r\\n')`;
  const options = ['--volume', `${containers.project}_proxy-socket:/socket`, '--entrypoint', 'node'];
  const { out, err } = await containers.run(options, '-e', script);
  assert.equal(out, '$2\r\nn3\r\n', out + err);
}

async function survivesKilledNode(containers: Containers): Promise<void> {
  await containers.compose('kill', 'n1');
  await untilReply(7380, ['SET', 'n1', 'killed'], 'OK');
  await readThroughProxy(containers);
  assert.equal(
    await containers.docker('inspect', '--format', '{{.State.Status}}', containers.nameOf('n1')),
    'exited',
  );
  await containers.docker('start', containers.nameOf('n1'));
  await untilReply(7379, ['GET', 'n1'], 'killed');
}

async function keepsDataAfterDown(containers: Containers): Promise<void> {
  await containers.compose('stop');
  for (const name of ['token', ...NODES, 'init', 'proxy'].map((service) => containers.nameOf(service))) {
    const log = await containers.logOf(name);
    assert.equal(await containers.docker('inspect', '--format', '{{.State.ExitCode}}', name), '0', log);
    assert.doesNotMatch(log, /EROFS|EACCES|Warning:/);
  }
  // `down` would leave the anonymous volume of `init` behind. The named volumes remain.
  await containers.compose('rm', '--force', '--volumes');
  await containers.compose('down');
  await containers.up();
  await untilReply(7381, ['GET', 'last'], 'n3');
}

async function restartsAfterKill(containers: Containers): Promise<void> {
  await containers.compose('kill');
  await containers.up();
  await untilReply(7379, ['GET', 'last'], 'n3');
}

export const CHECKS: Readonly<Record<string, (containers: Containers) => Promise<void>>> = {
  'the image has the license, and only packages that its bill of materials lists':
    hasLicenseAndListedPackages,
  '`server --single` says how to make a published port work, and then it does': servesAlone,
  'the CLI says what to do on a read-only file system': explainsReadOnlyRoot,
  'the Compose file forms a cluster that serves the host through the published ports': formsCluster,
  'a node has no privileges, and a read-only file system': isUnprivileged,
  'the image has the `quorate` command, and the parts that are loaded on first use': hasAllParts,
  'the proxy serves another container': readThroughProxy,
  'two nodes go on while the third is killed, and it catches up': survivesKilledNode,
  'all containers shut down gracefully, and new ones have the data': keepsDataAfterDown,
  'killed containers restart, although each node is process 1 again': restartsAfterKill,
};
