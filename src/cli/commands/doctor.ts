/** `quorate doctor`: prints every problem, most severe first, with the commands that fix it. */
import type { Command } from 'commander';

import { examineCluster, factSourcesOf, type Finding } from '../../operations/doctor.js';
import { count } from '../../operations/text.js';
import { SEVERITY_MARKS } from '../output/cluster-text.js';
import type { CommandRun } from '../runtime/command-run.js';
import type { CommandSetup } from '../runtime/command-setup.js';
import { EXIT_BY_HEALTH, HEALTH_EXITS_HELP } from '../runtime/exit-codes.js';

const HELP = `
Queries the coordinator and each node's status and metrics. It doesn't change anything.
Notices include advice based on the last 15 minutes: how much more memory would help, which prefixes miss and why,
which TTLs are too short, what is being evicted, and when a disk will be full.`;

export function define(doctor: Command, { cluster }: CommandSetup): void {
  cluster
    .define(doctor, examine, {
      examples: [
        'quorate doctor                                     # list problems and the commands that fix them',
        "quorate doctor --json | jq -r '.findings[].what'   # for monitoring; the exit code is 0 if the cluster is healthy",
      ],
      watches: true,
      exitHelp: HEALTH_EXITS_HELP,
    })
    .addHelpText('after', HELP);
}

/** Resolves to the exit code. */
async function examine(run: CommandRun): Promise<number> {
  const { health, headline, facts, outage, findings: found } = await examineCluster(factSourcesOf(run));
  const findings = found.map((finding) => ({
    ...finding,
    next: finding.next.replace(/`(quorate [^`]+)`/g, (_, command: string) => `\`${run.asTyped(command)}\``),
    commands: finding.commands.map((command) => run.asTyped(command)),
  }));
  const { clusterId, nodes } = facts;
  const checked = nodes.filter(({ id, status, metrics }) => status?.nodeId === id && metrics !== null).length;
  const scope = `${checked === nodes.length ? '' : `${checked} of `}${count(nodes.length, 'node')}`;
  const notices = findings.filter(({ severity }) => severity === 'notice').length;
  run.print({ clusterId, healthy: health === 'healthy', health, headline, findings }, [
    outage === null ? headline : `${headline}: ${outage.effect}`,
    '',
    ...findings.flatMap(describe),
    `checked ${scope} in cluster ${clusterId}: ${SUMMARIES[health]}${notices === 0 ? '' : `, ${count(notices, 'notice')}`}`,
  ]);
  return EXIT_BY_HEALTH[health];
}

const SUMMARIES = {
  healthy: 'no problems found',
  unknown: 'the result is incomplete',
  degraded: 'problems found',
  failing: 'problems found',
} as const;

function describe({ severity, what, next, commands }: Finding): string[] {
  return [
    `${SEVERITY_MARKS[severity]} ${what}`,
    `    ${next}${commands.length === 0 ? '' : ':'}`,
    ...commands.map((command) => `      ${command}`),
    '',
  ];
}
