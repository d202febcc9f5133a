/**
 * The Go and Python programs in examples/grpc, with clients that protoc generates: they read a failure's standard
 * details, and a write whose node is killed before it responds is applied once. .ci/tools.sh installs their tools.
 */
import { execFileSync, spawn } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync } from 'node:fs';
import net from 'node:net';
import path from 'node:path';
import { afterAll, describe, expect, it, onTestFinished, type TestContext } from 'vitest';

import { RespClient } from '../../../chaos/clients/resp-client.js';
import {
  createNodes,
  hasTool,
  Running,
  Sandbox,
  startCluster,
  statusOf,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';

const TIMEOUT_MS = 300_000;
/** Where Debian installs Go libraries. */
const GO_LIBRARIES = '/usr/share/gocode';
/** The directory with `python3`, `protoc` and `grpc_python_plugin` of an environment that has grpcio-status. */
const PYTHON_PROGRAMS = process.env['QUORATE_TEST_GRPC_PYTHON'] ?? '';
/** All files are compiled, so that each one needs its language options, and their names must not collide. */
const PROTOS = readdirSync('proto', { recursive: true, encoding: 'utf8' }).filter((name) =>
  name.endsWith('.proto'),
);

const builds = new Sandbox();
afterAll(() => builds.close());

interface Language {
  readonly name: string;
  /** What to install, or null if nothing is missing. */
  missing(): string | null;
  /** Generates the client in `directory`, and returns the command that runs the example. */
  build(directory: string): [command: string, ...words: string[]];
}

const GO: Language = {
  name: 'go',
  missing: () =>
    ['go', 'protoc', 'protoc-gen-go', 'protoc-gen-go-grpc'].every(hasTool) &&
    ['grpc', 'protobuf'].every((name) => existsSync(`${GO_LIBRARIES}/src/google.golang.org/${name}`))
      ? null
      : "Go or its gRPC tools are missing; install Debian's protobuf-compiler and DEBIAN_FOR_GO of .ci/tools.sh",
  build(directory) {
    const sources = path.join(directory, 'src');
    mkdirSync(sources);
    execFileSync('protoc', ['-Iproto', `--go_out=${sources}`, `--go-grpc_out=${sources}`, ...PROTOS]);
    const env = {
      ...process.env,
      GO111MODULE: 'off',
      CGO_ENABLED: '0',
      GOPATH: `${directory}:${GO_LIBRARIES}`,
    };
    const program = path.join(directory, 'counter');
    execFileSync('go', ['build', '-o', program, 'examples/grpc/counter.go'], { env });
    return [program];
  },
};

const PYTHON: Language = {
  name: 'python',
  missing: () =>
    PYTHON_PROGRAMS === ''
      ? "install conda-forge's grpcio-status, and set QUORATE_TEST_GRPC_PYTHON to its bin directory"
      : null,
  build(directory) {
    execFileSync(path.join(PYTHON_PROGRAMS, 'protoc'), [
      '-Iproto',
      `--python_out=${directory}`,
      `--grpc_out=${directory}`,
      `--plugin=protoc-gen-grpc=${path.join(PYTHON_PROGRAMS, 'grpc_python_plugin')}`,
      ...PROTOS,
    ]);
    return [
      'env',
      `PYTHONPATH=${directory}`,
      path.join(PYTHON_PROGRAMS, 'python3'),
      'examples/grpc/counter.py',
    ];
  },
};

/**
 * Forwards connections to the nodes. Once a request contains `key`, that connection gets no more responses, and `silenced`
 * resolves to its node. This happens only once.
 */
async function loseFirstResponse(
  nodes: readonly ServerNode[],
  key: string,
): Promise<{ endpoints: string[]; silenced: Promise<ServerNode> }> {
  let silence: ((node: ServerNode) => void) | null = null;
  const silenced = new Promise<ServerNode>((resolve) => (silence = resolve));
  const forwardTo = (node: ServerNode): Promise<string> => {
    const server = net.createServer({ noDelay: true }, (client) => {
      const upstream = net.connect({ host: '127.0.0.1', port: node.ports.grpc, noDelay: true });
      client.on('error', () => undefined).on('close', () => upstream.destroy());
      upstream.on('error', () => undefined).on('close', () => client.destroy());
      client.on('data', (bytes: Buffer) => {
        if (silence === null || !bytes.includes(key)) return;
        upstream.unpipe(client).resume();
        silence(node);
        silence = null;
      });
      client.pipe(upstream).pipe(client);
    });
    onTestFinished(() => void server.close());
    return new Promise((resolve) =>
      server.listen(0, '127.0.0.1', () => resolve(`127.0.0.1:${(server.address() as net.AddressInfo).port}`)),
    );
  };
  return { endpoints: await Promise.all(nodes.map(forwardTo)), silenced };
}

describe.each([GO, PYTHON])('the $name example', { timeout: TIMEOUT_MS }, (language) => {
  let built: ReturnType<Language['build']> | undefined;

  function prepare(context: TestContext): { sandbox: Sandbox; run: (endpoints: string[]) => Running } {
    const missing = language.missing();
    if (missing !== null) context.skip(missing);
    mkdirSync(builds.path(language.name), { recursive: true });
    const [command, ...words] = (built ??= language.build(builds.path(language.name)));
    const sandbox = new Sandbox().withFastElections();
    onTestFinished(() => sandbox.close());
    const run = (endpoints: string[]): Running => {
      const env = { ...process.env, QUORATE_ENDPOINTS: endpoints.join() };
      const running = new Running(spawn(command, words, { env }));
      onTestFinished(async () => void (await running.kill()));
      return running;
    };
    return { sandbox, run };
  }

  it('reads the reason and the retry delay from the details of a status', async (context) => {
    const { sandbox, run } = prepare(context);
    const [node] = (await createNodes(sandbox, 1)) as [ServerNode];
    node.start();
    await until(async () => (await statusOf(node.grpc)) !== null, 'the node responds');
    const example = run([node.grpc]);
    await until(() => example.isEnded || example.err.includes('NOT_INITIALIZED'), 'the example retries');
    expect(example.err).toContain('retrying after NOT_INITIALIZED in 500 ms');
  });

  it('counts a write once if its node is killed after applying it', async (context) => {
    const { sandbox, run } = prepare(context);
    const nodes = await createNodes(sandbox, 3);
    await startCluster(sandbox, nodes, 2);
    const key = `visits:${language.name}`;
    const { endpoints, silenced } = await loseFirstResponse(nodes, key);
    const example = run(endpoints);
    const node = await Promise.race([silenced, example.ended.then(() => null)]);
    if (node === null) throw new Error(`the example ended without a write:\n${example.err}`);
    const redis = await RespClient.connect(node.resp);
    await until(async () => (await redis.call('EXISTS', key)) === 1, 'the write is applied');
    redis.close();
    await node.kill();
    const { code, out, err } = await example.ended;
    expect({ code, out }, err).toEqual({ code: 0, out: '100 visits\n' });
    expect(err).toContain('retrying after');
  });
});
