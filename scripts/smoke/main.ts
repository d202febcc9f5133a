/**
 * `npm run e2e -- smoke`: checks that Quorate works on the Node.js version that runs this script. It runs a real three-node
 * cluster with TLS, the client package, the Redis protocol, a Lua script, a backup and a restart.
 *
 * It fails if any process prints a warning from its runtime, such as a deprecation or an unknown V8 flag.
 */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { Command, Option } from 'commander';

import { RespClient, type Reply } from '../../chaos/clients/resp-client.js';
import {
  createNodes,
  hasTool,
  Running,
  Sandbox,
  until,
  type Finished,
  type ServerNode,
} from '../../chaos/processes/process-cluster.js';

/** The command that runs an application on each runtime. docs/get-started/platforms.md lists Deno's permissions. */
const RUNTIMES = {
  node: [process.execPath],
  bun: ['bun', '--no-install'],
  deno: ['deno', 'run', '--no-prompt', '--allow-net', '--allow-env', '--allow-read'],
} as const;
type Runtime = keyof typeof RUNTIMES;

/** Matches `(node:123) [DEP0005] DeprecationWarning: …`, Bun's and Deno's warnings, and V8's errors about flags. */
const WARNING = /^\(node:\d+\)|Warning|^warn:|(unrecognized|illegal value for) flag/m;

const PASSWORD = 'smoke-test-password';
const CA = 'certs/ca.crt';
const LOGIN = `--tls-ca ${CA} --user admin --password-file password`;
const SERVER_FLAGS =
  `--tls-ca ${CA} --tls-cert certs/127.0.0.1.crt --tls-key certs/127.0.0.1.key ` +
  '--tls-grpc optional,clientAuth=request --auth-admin-password-file password';
const SCRIPT =
  "return cjson.encode({redis.call('INCRBY', KEYS[1], ARGV[1]), string.format('%.2f', math.pi)})";

const command = new Command('npm run e2e -- smoke')
  .description('run a real cluster and the client package on this version of Node.js')
  .addOption(
    new Option('--client <RUNTIME...>', 'where the client package runs; bun and deno must be on PATH')
      .choices(Object.keys(RUNTIMES))
      .default(['node']),
  )
  .parse();
const runtimes = command.opts<{ client: Runtime[] }>().client;
for (const runtime of runtimes)
  if (!hasTool(RUNTIMES[runtime][0])) command.error(`${runtime} is not on PATH; install it first`);

const sandbox = new Sandbox().withFastElections();
const nodes = await createNodes(sandbox, 3, SERVER_FLAGS.split(' '));
const [first, second] = nodes as [ServerNode, ServerNode, ServerNode];

async function step(name: string, run: () => Promise<void> | void): Promise<void> {
  const startedMs = performance.now();
  await run();
  console.log(`ok ${name} (${((performance.now() - startedMs) / 1000).toFixed(1)} s)`);
}

function requireClean(name: string, { code, out, err }: Finished): void {
  if (code !== 0) throw new Error(`${name} exited with code ${code}:\n${out}${err}`);
  if (WARNING.test(err)) throw new Error(`${name} printed a warning:\n${err}`);
}

async function quorate(words: string): Promise<string> {
  const finished = await sandbox.run(...words.split(' '));
  requireClean(`quorate ${words}`, finished);
  return finished.out;
}

async function redis(node: ServerNode, ...words: string[]): Promise<Reply> {
  const client = await RespClient.connect(node.resp, readFileSync(sandbox.path(CA), 'utf8'));
  try {
    assert.equal(await client.call('AUTH', 'admin', PASSWORD), 'OK');
    return await client.call(...words);
  } finally {
    client.close();
  }
}

/** `--watch-parent` lets `stop` work on every platform, including Windows, which has no SIGTERM. */
function start(node: ServerNode): void {
  node.start([], ['--watch-parent']);
}

async function stop(node: ServerNode): Promise<void> {
  node.running?.process.stdin?.end();
  assert.equal((await node.running?.ended)?.code, 0, `node ${node.number} didn't shut down gracefully`);
}

async function untilAll(probe: 'healthz' | 'readyz'): Promise<void> {
  for (const node of nodes) {
    await until(async () => {
      if (node.running?.isEnded) throw new Error(`node ${node.number} exited:\n${node.log()}`);
      const response = await fetch(`http://127.0.0.1:${node.ports.http}/${probe}`).catch(() => null);
      return response?.status === 200;
    }, `node ${node.number} passes /${probe}`);
  }
}

async function createCluster(): Promise<void> {
  writeFileSync(sandbox.path('password'), PASSWORD, { mode: 0o600 });
  for (const words of ['ca', 'ca --dir other', 'node 127.0.0.1', 'client app'])
    await quorate(`cert ${words}`);
  nodes.forEach(start);
  await untilAll('healthz');
  await quorate(`init --shards 3 --wait 90s --endpoint ${first.grpc} ${LOGIN}`);
  await untilAll('readyz');
  assert.equal(await redis(first, 'ACL', 'SETUSER', 'app', 'on', 'role=writer', 'subject=CN=app'), 'OK');
}

/** Runs client.mjs as an application would, and kills a node while it is connected. */
async function runClient(runtime: Runtime): Promise<void> {
  const [program, ...flags] = RUNTIMES[runtime];
  const words = [...flags, 'client.mjs', runtime, first.grpc, PASSWORD];
  const client = new Running(spawn(program, words, { cwd: sandbox.directory }));
  try {
    await client.untilPrinted('waiting for a node to be killed');
    await first.kill();
    await until(async () => (await redis(second, 'SET', `${runtime}:killed`, '1')) === 'OK', 'a failover');
    await until(() => client.isEnded, `the client on ${runtime} exits`);
  } catch (error) {
    throw new Error(`${String(error)}\n${client.out}${client.err}`, { cause: error });
  } finally {
    await client.kill();
  }
  requireClean(`the client on ${runtime}`, await client.ended);
  start(first);
  await untilAll('readyz');
}

function installClient(): void {
  for (const file of ['package.json', 'dist'])
    cpSync(`packages/client/${file}`, sandbox.path('node_modules/@quorate/client', file), {
      recursive: true,
    });
  cpSync('scripts/smoke/client.mjs', sandbox.path('client.mjs'));
  writeFileSync(sandbox.path('package.json'), '{ "dependencies": { "@quorate/client": "*" } }');
}

async function backUpAndRestore(): Promise<void> {
  const flags = `backups --endpoint ${first.grpc} ${LOGIN}`;
  await quorate(`backup create ${flags}`);
  await quorate('backup verify backups');
  assert.equal(await redis(first, 'DEL', 'redis:count'), 1);
  await quorate(`restore ${flags} --prefix redis: --into redis:`);
  assert.equal(await redis(second, 'GET', 'redis:count'), '42');
}

try {
  console.log(`smoke test on Node.js ${process.version}, ${process.platform} ${process.arch}`);
  await step('three nodes with TLS', createCluster);
  await step('Redis protocol and Lua', async () => {
    assert.equal(await redis(first, 'SET', 'redis:count', '40'), 'OK');
    assert.equal(await redis(second, 'EVAL', SCRIPT, '1', 'redis:count', '2'), '[42,"3.14"]');
  });
  installClient();
  for (const runtime of runtimes) await step(`client package on ${runtime}`, () => runClient(runtime));
  await step('backup and restore', backUpAndRestore);
  await step('restart', async () => {
    await Promise.all(nodes.map(stop));
    nodes.forEach(start);
    await untilAll('readyz');
    for (const node of nodes) assert.equal(await redis(node, 'GET', 'redis:count'), '42');
    await Promise.all(nodes.map(stop));
  });
  await step('no warnings from Node.js', () => {
    // A node logs only JSON, so any other line comes from Node.js.
    const lines = nodes.flatMap((node) => node.log().trimEnd().split('\n'));
    const warnings = lines.filter((line) => !line.startsWith('{'));
    if (warnings.length > 0) throw new Error(`a node printed a warning:\n${warnings.join('\n')}`);
  });
} catch (error) {
  console.error('FAILED', error);
  process.exitCode = 1;
} finally {
  await sandbox.close();
}
