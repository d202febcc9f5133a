/**
 * `npm run e2e -- install`: installs the package into empty projects outside the checkout, from an archive that `npm pack`
 * builds and from the checkout's Git URL. In each project, it starts a cluster with the README's first command, and runs the
 * README's first example. The Git URL has the last commit, without uncommitted changes.
 */
import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { pathToFileURL } from 'node:url';
import { Command } from 'commander';

import { freePorts } from '../../chaos/processes/own-ports.js';
import { Running, Sandbox } from '../../chaos/processes/process-cluster.js';
import { installInNewProject } from '../release/artifacts.js';

const NODES = 3;
/** The flags that move each kind of port. The example uses only the first. */
const PORT_FLAGS = ['grpc', 'peer', 'resp', 'moved', 'sentinel', 'http'].map((kind) => `--base-${kind}`);

/** Each returns what to pass to `npm install`. */
const SOURCES: Readonly<Record<string, (sandbox: Sandbox) => string>> = {
  archive(sandbox) {
    execFileSync('npm', ['pack', '--silent', '--pack-destination', sandbox.directory], {
      stdio: ['ignore', 'ignore', 'inherit'],
    });
    return sandbox.path(readdirSync(sandbox.directory)[0] ?? '');
  },
  git: () => `git+${pathToFileURL('.').href}`,
};

function firstBlockOf(language: string): string {
  const block = new RegExp(`^\`\`\`${language}\\r?\\n([^]*?)^\`\`\`$`, 'm').exec(
    readFileSync('README.md', 'utf8'),
  );
  assert.ok(block?.[1], `README.md has no ${language} block`);
  return block[1].trim();
}

/** Starts the cluster as the installation guide says, with `npx quorate dev` for `npm start`. */
function startCluster(project: string, ports: readonly number[]): Running {
  const typed = firstBlockOf('sh');
  assert.match(typed, /^npm start\b/);
  const flags = PORT_FLAGS.map((flag, kind) => `${flag} ${ports[kind * NODES]}`).join(' ');
  // With `--no`, npx never looks in the registry for a program that the package lacks.
  const command = `${typed.replace(/^npm start( --(?=\s))?/, 'npx --no quorate dev')} ${flags}`;
  return new Running(spawn(command, { cwd: project, shell: true, detached: true }));
}

async function runExample(project: string, grpcPort: number): Promise<void> {
  const example = firstBlockOf('js');
  const out = [...example.matchAll(/\/\/ prints: (.*)$/gm)].map(([, line]) => `${line}\n`).join('');
  assert.notEqual(out, '', "the README's first example doesn't say what it prints");
  writeFileSync(`${project}/recipe.mjs`, example.replaceAll(':7600', `:${grpcPort}`));
  const { ended } = new Running(spawn(process.execPath, ['recipe.mjs'], { cwd: project }));
  assert.deepEqual(await ended, { code: 0, out, err: '' });
}

async function tryProject(project: string): Promise<void> {
  const ports = await freePorts(NODES * PORT_FLAGS.length);
  const cluster = startCluster(project, ports);
  try {
    await cluster.untilPrinted(`quorate: ready, ${NODES} nodes`);
    await runExample(project, ports[0] ?? 0);
  } finally {
    // Like Ctrl-C, which signals the whole process group.
    if (!cluster.isEnded) process.kill(-cluster.pid, 'SIGINT');
    await cluster.ended;
  }
}

new Command('npm run e2e -- install')
  .description("install the package from an archive and from a Git URL, and run the README's first example")
  .parse();

for (const [name, sourceIn] of Object.entries(SOURCES)) {
  const startedMs = performance.now();
  const sandbox = new Sandbox();
  try {
    installInNewProject(sandbox.path('project'), sourceIn(sandbox));
    await tryProject(sandbox.path('project'));
  } finally {
    await sandbox.close();
  }
  console.log(`ok ${name} (${((performance.now() - startedMs) / 1000).toFixed(1)} s)`);
}
