/**
 * Follows README.md and the tutorial from top to bottom as a reader would, and then runs the examples in the SDK's guides.
 * The reader has a clone, except during `npm run release`, when the reader has installed the archive in an empty project.
 */
import { spawn, spawnSync } from 'node:child_process';
import {
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';

import { freePorts } from '../../../chaos/processes/own-ports.js';
import { Running, Sandbox, until } from '../../../chaos/processes/process-cluster.js';
import { ARTIFACTS, installInNewProject, IS_RELEASE_TEST } from '../../../scripts/release/artifacts.js';
import { runInProcess } from '../../support/processes/run-in-process.js';

const NODES = 3;
const AS_CACHE = ['--rule', 'rows:*,evict=lfu'];
/** The first port of each kind that the tutorial names, and the flag that moves it. */
const BASES = {
  '--base-grpc': 7600,
  '--base-peer': 7650,
  '--base-resp': 7379,
  '--base-moved': 7479,
  '--base-sentinel': 7529,
  '--base-http': 7700,
};
const BLOCK_END = 'end of block';

const sandbox = new Sandbox();
/** Maps the ports in the pages to the ports that this test uses. */
const ports = new Map<string, string>();
/** Each job leads its own process group, as it would in a terminal. */
const jobs: Running[] = [];
let flags: string[];

beforeAll(async () => {
  const free = await freePorts(NODES * Object.keys(BASES).length + 4);
  const [grpc, peer, resp, http] = free.slice(-4);
  // The node that the reader adds would derive its other ports from this one, and those may be taken.
  ports.set('7603', `${grpc} --peer 127.0.0.1:${peer} --resp 127.0.0.1:${resp} --http 127.0.0.1:${http}`);
  flags = Object.entries(BASES).flatMap(([flag, base], kind) => {
    for (let i = 0; i < NODES; i++) ports.set(`${base + i}`, `${free[kind * NODES + i]}`);
    return [flag, `${free[kind * NODES]}`];
  });
  if (IS_RELEASE_TEST) {
    installInNewProject(sandbox.directory, ARTIFACTS.server);
    cpSync(sandbox.path('node_modules/quorate/examples'), sandbox.path('examples'), { recursive: true });
  } else {
    // A clone that is already installed and built. test/unit/setup-script.test.ts covers the installation.
    copyFileSync('package.json', sandbox.path('package.json'));
    for (const name of ['scripts', 'dist', 'examples']) symlinkSync(path.resolve(name), sandbox.path(name));
    mkdirSync(sandbox.path('node_modules'));
  }
});
afterAll(async () => {
  // The nodes have their own process groups, and would write checkpoints while their directories are being deleted.
  const running = sandbox.path('data/dev/dev.json');
  if (existsSync(running)) {
    const { nodes } = JSON.parse(readFileSync(running, 'utf8')) as { nodes: { pid: number }[] };
    for (const { pid } of nodes) sandbox.alsoKill(pid);
  }
  for (const job of jobs) if (!job.isEnded) process.kill(-job.pid, 'SIGKILL');
  await Promise.all(jobs.map(({ ended }) => ended));
  await sandbox.close();
});

function startJob(command: string, ...words: string[]): Running {
  const env = { ...process.env, QUORATE_ENDPOINTS: withOwnPorts('127.0.0.1:7600') };
  const job = new Running(spawn(command, words, { cwd: sandbox.directory, detached: true, env }));
  jobs.push(job);
  return job;
}

async function startDevCluster(): Promise<Running> {
  const cluster = IS_RELEASE_TEST
    ? startJob('npx', 'quorate', 'dev', ...AS_CACHE, ...flags)
    : startJob('npm', 'start', '--', ...AS_CACHE, ...flags);
  await cluster.untilPrinted('quorate: ready, 3 nodes, 1 shard\n');
  return cluster;
}

function withOwnPorts(text: string): string {
  return text.replaceAll(/\b7\d{3}\b/g, (port) => ports.get(port) ?? port);
}

function printedBy(code: string): string {
  return [...code.matchAll(/(?:\/\/|#) prints: (.*)$/gm)].map(([, line]) => `${line}\n`).join('');
}

async function runRecipe(program: string): Promise<void> {
  expect(printedBy(program)).not.toBe('');
  writeFileSync(sandbox.path('recipe.mjs'), withOwnPorts(program));
  const { ended } = startJob(process.execPath, 'recipe.mjs');
  expect(await ended, program).toEqual({ code: 0, out: printedBy(program), err: '' });
}

async function type(shell: Running, commands: string): Promise<void> {
  shell.out = '';
  const typed = IS_RELEASE_TEST
    ? commands.replace(/^alias quorate=.*/, "alias quorate='npx quorate'")
    : commands;
  // The verdict also covers this machine's free disk space, CPU quota and speed, so it may be anything.
  const tolerant = typed.replace(/^quorate status$/m, '$& || [[ $? == [14] ]]');
  shell.process.stdin?.write(`${withOwnPorts(tolerant)}echo ${BLOCK_END}\n`);
  // If a command fails, the shell exits, but the jobs that it started keep its output open.
  const isOver = (): boolean => shell.out.includes(`${BLOCK_END}\n`) || shell.process.exitCode !== null;
  await until(isOver, `the end of ${commands}`);
  expect(shell.process.exitCode, `${commands}${shell.out}${shell.err}`).toBeNull();
  expect(shell.out, commands).toContain(printedBy(commands).trimEnd());
  if (tolerant !== typed) expect(shell.out).toContain(': 3 nodes, 1 shard, ');
}

async function showsFourNodes(): Promise<boolean> {
  const { out } = await runInProcess('status', '--json', '--endpoint', withOwnPorts('127.0.0.1:7600'));
  const { nodes = [] } = JSON.parse(out) as {
    nodes?: { state: string; alive: boolean }[];
  };
  return nodes.filter(({ state, alive }) => state === 'up' && alive).length === 4;
}

function isRestartedNodeReady(): Promise<boolean> {
  return fetch(withOwnPorts('http://127.0.0.1:7701/readyz')).then(
    ({ ok }) => ok,
    () => false,
  );
}

function blocksOf(page: string): RegExpExecArray[] {
  return [...readFileSync(page, 'utf8').matchAll(/^```(sh|js)\n([^]*?)^```$/gm)];
}

it('README.md and the tutorial work from top to bottom, and the cluster starts again after Ctrl-C', async (context) => {
  const [start, test, ...examples] = blocksOf('README.md');
  const [startAgain, ...steps] = blocksOf('docs/get-started/tutorial.md');
  // Only double quotes mean the same in sh, PowerShell and cmd.
  const words = AS_CACHE.map((word) => (word.startsWith('--') ? word : `"${word}"`));
  for (const block of [start, startAgain]) expect(block?.[2]).toBe(`npm start -- ${words.join(' ')}\n`);
  // This block is skipped, because it is the command that runs this test.
  expect(test?.[2]).toBe('npm test\n');
  const blocks = [...examples, ...steps];
  expect(blocks.filter(([, language]) => language === 'js')).toHaveLength(3);
  const cluster = await startDevCluster();
  const shell = startJob('bash', '-e', '-O', 'expand_aliases');
  const hasRedisCli = spawnSync('redis-cli', ['--version']).status === 0;
  for (const [, language, code = ''] of blocks) {
    if (code.includes('shard split')) {
      // The killed node counts as alive for a few seconds, so `status` alone doesn't show that it is back.
      await until(isRestartedNodeReady, 'the node that the reader restarted is ready');
      await until(showsFourNodes, '`quorate status` shows four nodes');
    }
    if (language === 'js') await runRecipe(code);
    else if (hasRedisCli || !code.startsWith('redis-cli')) await type(shell, code);
  }

  await until(isRestartedNodeReady, 'the node that the reader restarted is ready');
  process.kill(-cluster.pid, 'SIGINT');
  await cluster.ended;
  await startDevCluster();
  await type(shell, 'quorate get greeting # prints: hello\n');
  await type(shell, 'quorate config get eviction.policy # prints: none\n');
  await type(shell, 'quorate rules list # prints: rows:*\n');
  if (!hasRedisCli) context.skip('the other blocks passed, but one needs redis-cli');
});

describe("the recipes of the SDK's guides", () => {
  const recipes = ['sdk', 'read-through', 'locks']
    .map((guide) => readFileSync(`docs/guides/${guide}.md`, 'utf8'))
    .flatMap((page) => [...page.matchAll(/^#+ (.+)\n(?:(?!#).*\n)*?```js\n([^]*?)^```$/gm)])
    .map(([, title = '', program = '']) => [title, program] as const);

  it('are all found', () => expect(recipes).toHaveLength(11));

  it.for(recipes)('%s', async ([, program]) => {
    if (!existsSync(sandbox.path('data/dev/dev.json'))) await startDevCluster();
    await runRecipe(program);
  });
});
