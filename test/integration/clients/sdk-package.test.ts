/**
 * Tests the two packages as users get them: packed in a fresh clone, and unpacked into the node_modules of two
 * projects. One project has only `@quorate/client`, and the other also has `quorate`. The examples from their docs run
 * in these projects. During `npm run release`, npm installs the release's archives instead.
 */
import { spawn } from 'node:child_process';
import {
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import os from 'node:os';
import path from 'node:path';
import { build } from 'esbuild';
import { afterAll, beforeAll, describe, expect, it, type TestContext } from 'vitest';

import { testCluster, type TestCluster } from '../../../src/roots/testing.js';
import {
  createNodes,
  Running,
  Sandbox,
  untilReady,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import type { Check } from '../../../chaos/verdict/check.js';
import { linksOf } from '../../../scripts/docs/pages.js';
import { ARTIFACTS, installInNewProject, IS_RELEASE_TEST } from '../../../scripts/release/artifacts.js';
import { reflectedServices } from '../../support/clients/grpc-client.js';

interface Manifest {
  readonly version: string;
  readonly files: readonly string[];
  readonly dependencies: Readonly<Record<string, string>>;
  readonly devDependencies: Readonly<Record<string, string>>;
}

const CLIENT_BYTES_MAX = 3_000_000;
const JEST = path.resolve('test/libraries/node_modules/jest/bin/jest.js');
const VITEST = path.resolve('node_modules/vitest/vitest.mjs');
/** TypeScript 7 has no `moduleResolution` node10. */
const TSC_6 = path.resolve('node_modules/typescript/bin/tsc');
const TSC_7 = path.resolve('node_modules/typescript-native/bin/tsc');

/** Writes, reads, and then fails to connect, because nothing listens on port 1. The process must exit on its own. */
const USE = `(async () => {
  const cache = await connect('quorate://' + process.env.ENDPOINT + '?deadline=60s');
  await cache.set('k', Buffer.from('v'));
  console.log(await cache.get('k', { as: 'string' }));
  await cache[Symbol.asyncDispose]();
  const error = await connect({ endpoints: ['127.0.0.1:1'], deadline: '100ms' }).catch((error) => error);
  console.log(error instanceof QuorateError, error.code, error.message.includes('127.0.0.1:1'));
})();`;
const USED = { code: 0, out: 'v\ntrue UNAVAILABLE true\n', err: '' };
const importing = (name: string): string => `import { connect, QuorateError } from '${name}';\n${USE}`;
const requiring = (name: string): string => `const { connect, QuorateError } = require('${name}');\n${USE}`;

let directory = '';
let cluster: TestCluster | undefined;
/** The project directories. */
let withClient = '';
let withBoth = '';

const manifestOf = (at: string): Manifest =>
  JSON.parse(readFileSync(path.join(at, 'package.json'), 'utf8')) as Manifest;

function run(cwd: string, command: string, ...words: string[]): Running['ended'] {
  const env = { ...process.env, ENDPOINT: cluster?.endpoints[0], NO_COLOR: '1' };
  return new Running(spawn(command, words, { cwd, env })).ended;
}

function runFile(project: string, file: string, text: string, ...before: string[]): Running['ended'] {
  writeFileSync(path.join(project, file), text);
  return run(project, process.execPath, ...before, file);
}

async function runJest(context: TestContext, project: string, file: string, text: string): Promise<void> {
  if (!existsSync(JEST)) context.skip('Jest is not installed (npm run e2e -- libraries installs it)');
  const { code, err } = await runFile(
    project,
    file,
    text,
    JEST,
    '--testTimeout=120000',
    `--cacheDirectory=${directory}/jest`,
  );
  expect(err).toMatch(/^Tests: +1 passed, 1 total$/m);
  expect(err).not.toContain('did not exit');
  expect(code).toBe(0);
}

/** Returns the path of the archive. */
async function pack(clone: string, what: string): Promise<string> {
  const { code, out, err } = await run(clone, 'npm', 'pack', '--silent', '--offline', what);
  expect([code, err]).toEqual([0, '']);
  return path.join(clone, String(out.trim().split('\n').at(-1)));
}

/** Creates a project with the packages from these archives, and links to their dependencies. */
async function install(name: string, archives: Readonly<Record<string, string>>): Promise<string> {
  const project = path.join(directory, name);
  if (IS_RELEASE_TEST) {
    installInNewProject(project, ...Object.values(archives));
    return project;
  }
  for (const [packageName, archive] of Object.entries(archives)) {
    const inside = path.join(project, 'node_modules', packageName);
    mkdirSync(inside, { recursive: true });
    expect((await run(inside, 'tar', '-xzf', archive, '--strip-components=1')).code).toBe(0);
    for (const dependency of Object.keys(manifestOf(inside).dependencies)) link(project, dependency);
  }
  writeFileSync(path.join(project, 'package.json'), '{}');
  return project;
}

function link(project: string, name: string): void {
  const at = path.join(project, 'node_modules', name);
  mkdirSync(path.dirname(at), { recursive: true });
  if (!existsSync(at)) symlinkSync(path.resolve('node_modules', name), at);
}

async function packInFreshClone(): Promise<{ client: string; server: string }> {
  const clone = path.join(directory, 'clone');
  for (const file of [
    ...globSync(manifestOf('.').files.filter((name) => !/^(dist\/|deploy\/|!)/.test(name))),
    ...[
      'src',
      'console',
      'chaos',
      'deploy',
      'scripts',
      'package.json',
      'package-lock.json',
      'tsconfig.json',
      'tsconfig.build.json',
    ],
    'packages/client/package.json',
  ]) {
    cpSync(file, path.join(clone, file), { recursive: true });
  }
  symlinkSync(path.resolve('node_modules'), path.join(clone, 'node_modules'));
  return { client: await pack(clone, './packages/client'), server: await pack(clone, '.') };
}

beforeAll(async () => {
  directory = mkdtempSync(path.join(os.tmpdir(), 'quorate-user-'));
  const archives = IS_RELEASE_TEST ? ARTIFACTS : await packInFreshClone();
  const client = { '@quorate/client': archives.client };
  withClient = await install('with-client', client);
  withBoth = await install('with-both', { ...client, quorate: archives.server });
  link(withBoth, 'vitest');
  cluster = await testCluster({ nodes: 1, shards: 4, deadline: '60s' });
});

afterAll(async () => {
  await cluster?.close();
  rmSync(directory, { recursive: true, force: true });
});

/** Returns a page's programs, each with its heading and its documented output. */
function recipesOf(page: string): { title: string; program: string; out: string }[] {
  const found = readFileSync(page, 'utf8').matchAll(/^#+ (.+)\n(?:(?!#).*\n)*?```js\n([^]*?)^```$/gm);
  return [...found].map(([, title = '', program = '']) => ({
    title,
    program,
    out: [...program.matchAll(/\/\/ prints: (.*)$/gm)].map(([, line]) => `${line}\n`).join(''),
  }));
}

it.each(['@quorate/client', 'quorate'])('the README of %s links only to installed files', (name) => {
  const inside = path.join(withBoth, 'node_modules', name);
  const files = linksOf('README.md', readFileSync(path.join(inside, 'README.md'), 'utf8')).map(
    ({ file }) => file,
  );
  expect(files.filter((file) => file.startsWith('..') || !existsSync(path.join(inside, file)))).toEqual([]);
});

describe('@quorate/client', () => {
  it('is small, includes its licenses, and has the same versions as the repository', () => {
    const inside = path.join(withClient, 'node_modules', '@quorate/client');
    const files = readdirSync(inside, { recursive: true, encoding: 'utf8' });
    expect(files).toEqual(expect.arrayContaining(['README.md', 'LICENSE']));
    const bytes = files.reduce((sum, file) => sum + statSync(path.join(inside, file)).size, 0);
    expect(bytes).toBeLessThan(CLIENT_BYTES_MAX);
    expect(readFileSync(path.join(inside, 'dist/LICENSES'), 'utf8')).toMatch(/^@grpc\/grpc-js \d/m);
    expect(manifestOf(inside)).toMatchObject({ version: manifestOf('.').version });
    expect(manifestOf(inside).dependencies).toEqual({
      '@opentelemetry/api': manifestOf('node_modules/@opentelemetry/api').version,
    });
  });

  it('is imported, as its README shows', async () => {
    const [{ program = '', out = '' } = {}] = recipesOf(
      path.join(withClient, 'node_modules/@quorate/client/README.md'),
    );
    const text = program.replace('127.0.0.1:7600', `${cluster?.endpoints[0]}?deadline=60s`);
    expect(out).not.toBe('');
    expect(await runFile(withClient, 'readme.mjs', text)).toEqual({ code: 0, out, err: '' });
  });

  it('can be required, even by a loader that cannot require ES modules', async () => {
    const flag = '--no-experimental-require-module';
    expect(await runFile(withClient, 'required.cjs', requiring('@quorate/client'), flag)).toEqual(USED);
  });

  it.each([
    ['esm', 'bundle.mjs', importing],
    ['cjs', 'bundle.cjs', importing],
    ['cjs', 'required-bundle.cjs', requiring],
  ] as const)(
    'is bundled by esbuild as %s (%s), and then needs no package',
    async (format, file, program) => {
      const stdin = { contents: program('@quorate/client'), resolveDir: withClient };
      const { warnings } = await build({
        stdin,
        bundle: true,
        minify: true,
        platform: 'node',
        format,
        outfile: path.join(directory, file),
      });
      expect(warnings).toEqual([]);
      expect(await run(directory, process.execPath, file)).toEqual(USED);
    },
  );

  it('works under Jest, with bytes of any realm', (context) =>
    runJest(
      context,
      withClient,
      'client.test.js',
      `const { connect, QuorateError } = require('@quorate/client');
      test('bytes and objects', async () => {
        const cache = await connect({ endpoints: [process.env.ENDPOINT], deadline: '60s' });
        const foreign = require('node:vm').runInNewContext('new Uint8Array([97])');
        for (const bytes of ['a', Buffer.from('a'), new TextEncoder().encode('a'), new Uint8Array([97]), foreign]) {
          await cache.delete('a');
          await cache.set(bytes, bytes);
          expect(await cache.get('a')).toEqual(typeof bytes === 'string' ? 'a' : new Uint8Array([97]));
        }
        await cache.set('object', { list: [1] });
        expect(await cache.get('object', { as: 'json' })).toStrictEqual({ list: [1] });
        await expect(cache.increment('object')).rejects.toBeInstanceOf(QuorateError);
        await cache.close();
      });`,
    ));
});

describe('the program', () => {
  let inside = '';
  let sandbox: Sandbox;

  beforeAll(() => {
    inside = path.join(withBoth, 'node_modules', 'quorate');
    sandbox = new Sandbox(path.join(inside, 'dist/bin/quorate.js'));
  });
  afterAll(() => sandbox.close());

  it('has the version of the package', async () => {
    expect((await sandbox.run('--version')).out).toContain(manifestOf('.').version);
  });

  it('lists every bundled package in its bill of materials', () => {
    const read = (file: string): string => readFileSync(path.join(inside, 'dist', file), 'utf8');
    const { components } = JSON.parse(read('sbom.cdx.json')) as {
      components: { name: string; version: string }[];
    };
    const listed = components.map(({ name, version }) => `${name} ${version}`);
    const bundled = ['bin', 'chaos', 'cjs', 'console', 'reflection'].flatMap(
      (bundle) => read(`${bundle}/LICENSES`).match(/^[@a-z][\w./-]* \d+\.\d+\.\d+$/gm) ?? [],
    );
    expect(bundled.join()).toContain('@grpc/grpc-js');
    const advice = 'add the library to scripts/dependencies/bundled-packages.ts';
    expect(
      bundled.filter((each) => !listed.includes(each)),
      advice,
    ).toEqual([]);
  });

  it('serves gRPC reflection and the console', async () => {
    const [node] = (await createNodes(sandbox, 1, ['--single'])) as [ServerNode];
    node.start();
    await untilReady(node, 'the node is ready');
    expect(await reflectedServices(node.grpc)).toEqual(
      expect.arrayContaining(['quorate.v1.Cache', 'grpc.health.v1.Health']),
    );
    const script = await fetch(`http://127.0.0.1:${node.ports.http}/console.js`);
    expect(await script.text()).toBe(readFileSync(path.join(inside, 'dist/console/console.js'), 'utf8'));
  });

  it('creates certificates', async () => {
    expect(await sandbox.run('cert', 'ca')).toMatchObject({ code: 0, err: '' });
  });

  it('explains how to install S3 support', async () => {
    const { code, err } = await sandbox.run('backup', 'list', 's3://backups/shop');
    const version = manifestOf('.').devDependencies['@aws-sdk/client-s3'];
    for (const text of [err, readFileSync('docs/get-started/installation.md', 'utf8')])
      expect(text).toContain(`npm install @aws-sdk/client-s3@${version}`);
    expect(code).toBe(3);
  });

  it('loads the chaos harness and the module that it preloads', async () => {
    expect((await sandbox.run('chaos', '--faults', 'meteor')).err).toContain('meteor');
    expect((await run(inside, process.execPath, 'dist/chaos/preload.js')).err).toContain(
      'Error: set CHAOS_DATA',
    );
  });

  // test/integration/chaos runs the same harness from the clone, so only a release spends time on this.
  if (IS_RELEASE_TEST) {
    it('runs a chaos test', async () => {
      const { out, err } = await sandbox.run(
        'chaos',
        '--nodes',
        '3',
        '--minutes',
        '0.1',
        '--faults',
        'kill',
        '--workload',
        'register,counter',
        '--json',
      );
      const { checks } = JSON.parse(out) as { checks: Check[] };
      const linearizable = checks.find(({ name }) => name === 'linearizable');
      expect(linearizable?.holds, err).toMatch(/all [1-9]\d* acknowledged operations/);
      // Other tests are running at the same time, so only safety must pass.
      expect(checks.filter(({ kind, problems }) => kind !== 'speed' && problems.length > 0)).toEqual([]);
    });
  }
});

describe('quorate', () => {
  it('has the client for import and for require', async () => {
    expect(await runFile(withBoth, 'imported.mjs', importing('quorate/client'))).toEqual(USED);
    expect(await runFile(withBoth, 'required.cjs', requiring('quorate/client'))).toMatchObject({
      code: 0,
      out: USED.out,
    });
  });

  it('includes the files that the installation guide names', () => {
    const files = [
      'deploy/grafana/dashboards/quorate.json',
      'deploy/prometheus/alerts.yml',
      'deploy/systemd/quorate.service',
      'deploy/systemd/quorate.yaml',
      'examples/keep-writing.mjs',
    ];
    const inside = path.join(withBoth, 'node_modules', 'quorate');
    expect(files.filter((file) => !existsSync(path.join(inside, file)))).toEqual([]);
  });

  it('can be imported only through its entry points', async () => {
    const { err } = await runFile(withBoth, 'wrong.mjs', `import 'quorate/dist/src/roots/sdk.js';`);
    expect(err).toContain('ERR_PACKAGE_PATH_NOT_EXPORTED');
  });

  it('shares its error classes with both builds of @quorate/client', async () => {
    const text = `
      import { createRequire } from 'node:module';
      const copies = [await import('quorate/client'), await import('@quorate/client'), createRequire(import.meta.url)('@quorate/client')];
      const verdicts = copies.flatMap((maker) => {
        const error = new maker.QuorateError('UNAVAILABLE', 'away');
        const batch = Object.create(maker.BatchError.prototype);
        return copies.map(({ QuorateError, BatchError }) =>
          [error instanceof QuorateError, batch instanceof QuorateError, batch instanceof BatchError, error instanceof BatchError, new Error() instanceof QuorateError].join());
      });
      console.log(new Set(copies.map((copy) => copy.QuorateError)).size, ...new Set(verdicts));`;
    expect(await runFile(withBoth, 'copies.mjs', text)).toEqual({
      code: 0,
      out: '3 true,true,true,false,false\n',
      err: '',
    });
  });
});

describe('the adapters', () => {
  it('are entries of both packages, for import and for require, and load without their hosts', async () => {
    const text = `
      import { createRequire } from 'node:module';
      for (const name of ['keyv', 'unstorage', 'express-session']) {
        const paths = ['quorate/' + name, '@quorate/client/' + name];
        const copies = [...(await Promise.all(paths.map((path) => import(path)))), ...paths.map(createRequire(import.meta.url))];
        console.log(...new Set(copies.map((copy) => Object.keys(copy).join())));
      }`;
    expect(await runFile(withBoth, 'adapters.mjs', text, '--no-experimental-require-module')).toEqual({
      code: 0,
      out: 'KeyvQuorate\nquorateDriver\ncreateSessionStore\n',
      err: '',
    });
  });
});

describe('the types', () => {
  const program = `
    import { connect, QuorateError, type CacheClient } from '@quorate/client';
    import { connect as connectToo } from 'quorate/client';
    import { KeyvQuorate } from '@quorate/client/keyv';
    import { quorateDriver } from 'quorate/unstorage';
    export { createSessionStore } from '@quorate/client/express-session';
    import { startNode } from 'quorate/embedded';
    import { testCluster } from 'quorate/testing';
    export async function use(): Promise<unknown[]> {
      const cache: CacheClient = await connect({ endpoints: ['a:1'], deadline: '2s' });
      const bytes: Uint8Array | undefined = await cache.get('k', { as: 'bytes' });
      const text: string | undefined = await cache.get('k', { as: 'string', consistency: 'stale' });
      const user: { name: string } | undefined = await cache.get<{ name: string }>('k', { as: 'json' });
      const { version }: { version: number } = await cache.set('k', { a: 1 }, { ttl: '30s' });
      const sum: number | bigint = await cache.increment('n', 2n);
      const many: (string | undefined)[] = await cache.getMany(['a', 'b'], { as: 'string' });
      await using byUrl = await connect('quorate://a:1', { name: 'web' });
      await using lock = await byUrl.lock('k');
      await using permit = await byUrl.semaphore('s', { permits: 2 }).acquire();
      using watch = byUrl.namespace<number>('n').watch();
      await using cluster = await testCluster({ nodes: 3, shards: 4 });
      await using node = await startNode({ dataDir: 'data' });
      // An application that has the one package is tested with clients of the other.
      const others: CacheClient[] = [await cluster.connect(), node.client, await connectToo({ endpoints: [] })];
      const failure: QuorateError | null = await node.ended;
      // @ts-expect-error
      await cache.set('k', 'v', { ttl: '30 parsecs' });
      // @ts-expect-error
      await cache.get(5);
      // @ts-expect-error
      await cluster.clock.advance('soon');
      return [bytes, text, user, version, sum, many, others, failure?.code, new KeyvQuorate(node.client), quorateDriver(cache)];
    }`;

  it.each([
    ['node10', TSC_6, { module: 'commonjs', ignoreDeprecations: '6.0' }, ['use.ts']],
    ['node16', TSC_7, { module: 'node16' }, ['use.cts', 'use.mts']],
    ['bundler', TSC_7, { module: 'esnext' }, ['use.ts']],
  ])(
    'compile with moduleResolution %s, without skipLibCheck and without the Node.js types',
    async (moduleResolution, tsc, more, files) => {
      for (const file of files) writeFileSync(path.join(withBoth, file), program);
      const strict = { strict: true, skipLibCheck: false, types: [], noEmit: true };
      const compilerOptions = { ...strict, target: 'es2021', lib: ['es2021'], moduleResolution, ...more };
      const config = JSON.stringify({ compilerOptions, files });
      expect(await runFile(withBoth, 'tsconfig.types.json', config, tsc, '-p')).toEqual({
        code: 0,
        out: '',
        err: '',
      });
    },
  );
});

describe('the recipes of docs/guides/embedding.md', () => {
  const recipes = recipesOf('docs/guides/embedding.md');

  it('are five', () => expect(recipes).toHaveLength(5));

  it.for(recipes)('$title', async ({ title, program, out }, context) => {
    if (title.includes('Jest')) return runJest(context, withBoth, 'jest.test.js', program);
    if (title.includes('Vitest')) {
      const ended = await runFile(
        withBoth,
        'vitest.test.mjs',
        program,
        VITEST,
        'run',
        '--hookTimeout=120000',
        '--testTimeout=120000',
      );
      expect(ended).toMatchObject({ code: 0, out: expect.stringMatching(/Tests +1 passed/) as string });
    } else if (title.includes('node:test')) {
      const ended = await runFile(withBoth, 'node.test.mjs', program, '--test-reporter=tap');
      expect(ended).toMatchObject({ code: 0, out: expect.stringContaining('# pass 1\n') as string, err: '' });
    } else {
      expect(out).not.toBe('');
      expect(await runFile(withBoth, 'recipe.mjs', program)).toMatchObject({ code: 0, out });
    }
  });
});
