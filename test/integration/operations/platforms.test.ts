/** Runs the program and the package's entry points on simulated macOS and Windows (docs/design/cluster.md#platforms). */
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { isAlive, Sandbox, type Running } from '../../../chaos/processes/process-cluster.js';
import { simulate, SIMULATED_PLATFORMS } from '../../support/platforms/simulation.js';

const CONTEXTS = { darwin: '.config/quorate/contexts.json', win32: 'AppData/Roaming/quorate/contexts.json' };

let sandbox: Sandbox;

/** Adds files to the directory and to all directories in it, as file managers do. */
function addSystemFiles(directory: string): void {
  for (const entry of readdirSync(directory, { withFileTypes: true }))
    if (entry.isDirectory()) addSystemFiles(path.join(directory, entry.name));
  for (const name of ['.DS_Store', 'Thumbs.db', 'desktop.ini'])
    writeFileSync(path.join(directory, name), 'icons');
  mkdirSync(path.join(directory, 'lost+found'));
}

/** Runs a command that must succeed, and returns its output. */
async function quorate(...words: string[]): Promise<string> {
  const ran = await sandbox.run(...words);
  expect(ran).toMatchObject({ code: 0 });
  return ran.out;
}

/** Runs an ES module, in which `DIST` is the URL of the build's directory, and returns its output. */
async function runModule(source: string): Promise<string> {
  const program = sandbox.path('program.mjs');
  writeFileSync(program, source.replaceAll('DIST', pathToFileURL('dist').href));
  const ran = await sandbox.start([], { program }).ended;
  expect(ran).toMatchObject({ code: 0 });
  return ran.out;
}

describe.skipIf(process.platform !== 'linux').each(SIMULATED_PLATFORMS)(
  'simulated %s (needs Linux)',
  (platform) => {
    beforeEach(() => {
      sandbox = new Sandbox();
      const user = { HOME: sandbox.directory, XDG_CONFIG_HOME: '', QUORATE_CONTEXTS: '' };
      for (const [name, value] of Object.entries({ ...user, ...simulate(platform) })) vi.stubEnv(name, value);
    });
    afterEach(async () => {
      vi.unstubAllEnvs();
      await sandbox.close();
    });

    it('runs quorate dev and the CLI, shuts down gracefully, and restarts with its data', async () => {
      const ports = await freePorts(25);
      const bases = ['grpc', 'peer', 'resp', 'moved', 'http', 'process'].map(
        (name, i) => `--base-${name}=${ports[i]}`,
      );
      const log = (): string => readFileSync(sandbox.path('data/dev/n1.log'), 'utf8');
      const pids = (): number[] => [...new Set(log().match(/(?<="pid":)\d+/g))].map(Number);
      const start = async (): Promise<Running> => {
        const dev = sandbox.start(['dev', '--processes', '2', ...bases]);
        await dev.untilPrinted('quorate: ready, 1 node');
        for (const pid of pids().filter(isAlive)) sandbox.alsoKill(pid);
        return dev;
      };

      const first = await start();
      await quorate('set', 'greeting', 'hello'); // finds the cluster's port in its directory
      await quorate('context', 'set', 'local', '--endpoint', `127.0.0.1:${ports[0]}`);
      expect(existsSync(sandbox.path(CONTEXTS[platform]))).toBe(true);
      await quorate('backup', 'create', 'backups');
      expect((await first.kill('SIGINT')).code).toBe(0);
      expect(log().match(/"stopped"/g)).toHaveLength(2);
      expect(pids().filter(isAlive)).toEqual([]);

      addSystemFiles(sandbox.directory);
      const second = await start();
      expect(await quorate('get', 'greeting')).toContain('hello');
      await quorate('backup', 'verify', 'backups');
      expect((await second.kill('SIGINT')).code).toBe(0);
    });

    it('runs a test cluster and an embedded node, and restarts their nodes', async () => {
      const out = await runModule(`
      import { startNode } from 'DIST/entries/embedded.js';
      import { testCluster } from 'DIST/entries/testing.js';

      const patient = { deadline: '90s' };
      const cluster = await testCluster(patient);
      const cache = await cluster.connect(patient);
      await cache.set('stock', 5);
      await cluster.kill(cluster.nodes[0]);
      await cluster.restart(cluster.nodes[0]);
      console.log(await cache.increment('stock'));
      await cluster.close();

      const settings = { disk: { reserveRatio: 0, reserveBytes: 0 }, internal: { ballastBytes: 0 } };
      for (let run = 0; run < 2; run++) {
        const node = await startNode({ dataDir: 'embedded', settings, client: patient, ...patient });
        console.log(await node.client.increment('runs'));
        await node.stop();
      }`);
      expect(out).toBe('6\n1\n2\n');
    });

    it("flushes the drive's cache before a durable write completes", async () => {
      const out = await runModule(`
      import fs from 'node:fs';
      import { promisify } from 'node:util';
      import { levelStores } from 'DIST/src/adapters/disk/level-store.js';
      import { nodeFiles } from 'DIST/src/adapters/disk/node-files.js';

      let flushes = 0;
      for (const [name, sync] of Object.entries({ fsync: fs.fsync, fdatasync: fs.fdatasync }))
        fs[name] = (descriptor, done) => sync(descriptor, (error) => done(error, flushes++));
      async function flushesOf(target, ...args) {
        flushes = 0;
        await promisify(target.write).apply(target, args);
        return flushes;
      }

      const bytes = new Uint8Array(1);
      const open = promisify(nodeFiles.open);
      const store = await promisify(levelStores(65536))('store');
      const batch = store.batch();
      batch.put(bytes, bytes);
      console.log(JSON.stringify({
        journal: await flushesOf(await open('journal', 'synced'), 0, bytes),
        unsynced: await flushesOf(await open('other', 'update'), 0, bytes),
        store: await flushesOf(store, batch, true),
      }));`);
      // On Windows, LevelDB flushes the cache itself.
      expect(JSON.parse(out)).toEqual({ journal: 1, unsynced: 0, store: platform === 'darwin' ? 1 : 0 });
    });

    it('explains that quorate chaos needs Linux to start a cluster', async () => {
      expect(await sandbox.run('chaos')).toMatchObject({
        code: 2,
        err: expect.stringContaining('requires Linux'),
      });
    });
  },
);
