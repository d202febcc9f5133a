/** `quorate doctor`: prints every problem, most severe first, with the commands that fix it. */
import type { Command } from 'commander';

import { examineCluster, factSourcesOf, type Finding } from '../../operations/doctor.js';
import { count } from '../../operations/text.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { EXIT, OTHER_EXITS_HELP } from '../runtime/exit-codes.js';

const HELP = `
Queries the coordinator and each node's status and metrics. It doesn't change anything.
Notices include advice based on the last 15 minutes: how much more memory would help, which prefix has the most misses,
which TTLs are too short, what is being evicted, and when a disk will be full.`;
const EXITS = `Exit codes: 0 no problems found, though there may be notices; 1 problems found;
${OTHER_EXITS_HELP}`;

export function define(doctor: Command, { cluster }: CommandSetup): void {
  cluster
    .define(doctor, examine, {
      examples: [
        'quorate doctor                                     # list problems and the commands that fix them',
        "quorate doctor --json | jq -r '.findings[].what'   # for monitoring; the exit code is 0 if the cluster is healthy",
      ],
      watches: true,
      exitHelp: EXITS,
    })
    .addHelpText('after', HELP);
}

/** Resolves to the exit code. */
async function examine(run: CommandRun): Promise<number> {
  const { clusterId, nodeCount, outage, findings: found } = await examineCluster(factSourcesOf(run));
  const findings = found.map((finding) => ({
    ...finding,
    commands: finding.commands.map((command) => run.asTyped(command)),
  }));
  const isHealthy = findings.every(({ severity }) => severity !== 'problem');
  const looked = `checked ${count(nodeCount, 'node')} in cluster ${clusterId}`;

  run.print({ clusterId, healthy: isHealthy, findings }, [
    ...(outage === null ? [] : [`${outage.headline}: ${outage.effect}`, '']),
    ...findings.flatMap(describe),
    `${looked}: ${verdictOf(isHealthy, findings.length)}`,
  ]);
  return isHealthy ? EXIT.done : EXIT.failed;
}

function verdictOf(isHealthy: boolean, findings: number): string {
  if (!isHealthy) return 'problems found';
  return findings === 0 ? 'no problems found' : `no problems found, ${count(findings, 'notice')}`;
}

function describe({ severity, what, next, commands }: Finding): string[] {
  return [
    `${severity === 'problem' ? '!' : '-'} ${what}`,
    `    ${next}${commands.length === 0 ? '' : ':'}`,
    ...commands.map((command) => `      ${command}`),
    '',
  ];
}
