/** `npm run e2e -- containers`: builds the image, and runs it in real containers (docs/internals/testing.md#the-image). */
import { spawnSync } from 'node:child_process';
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';

import { inNamespaces, missingPrograms, skip } from '../support/processes/namespaces.js';
import { runMain } from '../support/processes/run-main.js';
import { CHECKS, Containers } from './checks.js';
import { IMAGE_NAME, succeed, type Engine } from './engine.js';
import {
  buildWithBuildah,
  PODMAN_PROGRAMS,
  provideBase,
  scheduleHealthChecks,
  startPodman,
} from './podman.js';

const LOG = 'data/containers/containers.log';
const HELP = `npm run e2e -- containers
It uses the Docker engine if there is one, and otherwise Podman. With Docker, it replaces the image named ${IMAGE_NAME}, and
needs the ports of docker-compose.yml. The exit code is 1 if a check fails, and 77 if the machine lacks a tool or a
permission. After a failure, the containers' output is in ${LOG}.`;
const COMPOSE_COMMANDS = [['docker', 'compose'], ['docker-compose']];

const note = (line: string): void => console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${line}`);

/** Returns the command's output, or null if it fails. */
function outputOf([program = '', ...words]: readonly string[]): string | null {
  const { status, stdout } = spawnSync(program, words, { encoding: 'utf8' });
  return status === 0 ? stdout.trim() : null;
}

/** A failure doesn't stop the checks, although it may cause later ones. Returns the exit code. */
async function runChecks(engine: Engine): Promise<number> {
  const containers = new Containers(engine);
  // Docker's containers would outlive this process.
  for (const signal of ['SIGINT', 'SIGTERM'])
    process.once(signal, () => void containers.remove().finally(() => process.exit(130)));
  let failures = 0;
  try {
    for (const [title, check] of Object.entries(CHECKS)) {
      try {
        await check(containers);
        note(`ok      ${title}`);
      } catch (error) {
        note(`FAILED  ${title}\n${String(error)}`);
        if (failures++ > 0) continue;
        mkdirSync(path.dirname(LOG), { recursive: true });
        writeFileSync(
          LOG,
          `${await containers.logOf(containers.single)}\n${await containers.compose('logs')}\n`,
        );
      }
    }
  } finally {
    await containers.remove();
  }
  note(failures === 0 ? 'PASSED' : `FAILED; the containers' output at the first failure is in ${LOG}`);
  return failures === 0 ? 0 : 1;
}

async function withDocker(version: string, compose: readonly string[]): Promise<number> {
  note(`Docker ${version}, Node.js ${process.versions.node}`);
  await succeed([...compose, 'build']);
  note('built the image');
  return runChecks({ program: 'docker', compose });
}

async function withPodman(directory: string, compose: readonly string[]): Promise<number> {
  try {
    await startPodman(directory);
  } catch (error) {
    return skip(`a Docker engine, or a machine on which Podman can start (${String(error).trim()})`);
  }
  note(`${outputOf(['podman', '--version'])}, Node.js ${process.versions.node}`);
  note(await provideBase(directory));
  await buildWithBuildah(directory);
  note('built the image');
  return Promise.race([runChecks({ program: 'podman', compose }), scheduleHealthChecks()]);
}

async function main(): Promise<number> {
  const { values } = parseArgs({ options: { help: { type: 'boolean', default: false } } });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  // Version 1 gives containers other names.
  const compose = COMPOSE_COMMANDS.find(
    (command) => !(outputOf([...command, 'version', '--short']) ?? '1.').startsWith('1.'),
  );
  if (compose === undefined) return skip('Docker Compose 2 or later (conda-forge: docker-compose)');
  if (missingPrograms(['grpcurl']).length > 0) return skip('grpcurl (conda-forge: grpcurl)');
  const dockerVersion = outputOf(['docker', 'version', '--format', '{{.Server.Version}}']);
  if (dockerVersion !== null) return withDocker(dockerVersion, compose);
  const missing = missingPrograms(PODMAN_PROGRAMS);
  if (missing.length > 0)
    return skip(`a Docker engine, or ${missing.join(', ')} (.ci/tools.sh lists the packages)`);
  return inNamespaces((directory) => withPodman(directory, compose));
}

await runMain('e2e -- containers', main);
