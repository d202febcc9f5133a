/** `quorate doctor`: prints everything that is wrong, the worst first, with the commands that fix it. */
import type { Command } from 'commander';

import { examineCluster, factSourcesOf, type Finding } from '../../operations/doctor.js';
import { count } from '../../operations/text.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { EXIT } from '../runtime/exit-codes.js';

const HELP = `
It asks the coordinator, and every node for its status and its metrics, and changes nothing.
Notices include advice from the last 15 minutes: what more memory would bring, which prefix misses most, which time
to live is too short, what is evicted, and when a disk will be full.
Exit codes: 0 nothing is wrong, though there may be notices; 1 something is wrong.`;

export function define(doctor: Command, { cluster }: CommandSetup): void {
  cluster
    .define(doctor, examine, {
      examples: [
        'quorate doctor                                     # what is wrong, and the command that fixes it',
        "quorate doctor --json | jq -r '.findings[].what'   # for a monitor; the exit code says whether all is well",
      ],
      watches: true,
    })
    .addHelpText('after', HELP);
}

/** Resolves to the exit code. */
async function examine(run: CommandRun): Promise<number> {
  const {
    clusterId,
    nodeCount,
    outage,
    findings: found,
  } = await examineCluster(factSourcesOf(run, ({ http }) => run.deps.readPage(http, '/metrics')));
  const findings = found.map((finding) => ({
    ...finding,
    commands: finding.commands.map((command) => run.asTyped(command)),
  }));
  const isWell = findings.every(({ severity }) => severity !== 'wrong');
  const looked = `looked at ${count(nodeCount, 'node')} of cluster ${clusterId}`;

  run.print({ clusterId, well: isWell, findings }, [
    ...(outage === null ? [] : [`${outage.headline}: ${outage.effect}`, '']),
    ...findings.flatMap(describe),
    `${looked}: ${verdictOf(isWell, findings.length)}`,
  ]);
  return isWell ? EXIT.done : EXIT.failed;
}

function verdictOf(isWell: boolean, findings: number): string {
  if (!isWell) return 'something is wrong';
  return findings === 0 ? 'all is well' : `nothing is wrong, with ${count(findings, 'notice')}`;
}

function describe({ severity, what, next, commands }: Finding): string[] {
  return [
    `${severity === 'wrong' ? '!' : '-'} ${what}`,
    `    ${next}${commands.length === 0 ? '' : ':'}`,
    ...commands.map((command) => `      ${command}`),
    '',
  ];
}
