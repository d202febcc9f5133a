/** The results of `npm run e2e -- queues --docs`, as text for the README and the guide to job queues. Pure. */
import { table } from '../../docs/table.js';
import { whole } from './report.js';

export interface ExperimentRun {
  readonly system: string;
  readonly fault: string;
  readonly faults: number;
  readonly acknowledged: number;
  readonly lost: number;
  readonly repeated: number;
}

export interface SavedExperiment {
  readonly conditions: string;
  readonly runs: readonly ExperimentRun[];
}

export function experimentSummary({ runs }: SavedExperiment): string {
  const killed = (name: string): ExperimentRun | undefined =>
    runs.find(({ system, fault }) => system === name && fault === 'kill');
  const [quorate, redis] = [killed('quorate'), killed('redis')];
  if (quorate === undefined || redis === undefined) throw new Error('the experiment lacks a run with kills');
  return `**[Failovers](docs/guides/queues.md#failover-experiment).** BullMQ added ${whole(quorate.acknowledged)} jobs while servers were killed ${quorate.faults} times. Redis with Sentinel and \`appendfsync always\`
lost **${whole(redis.lost)}** acknowledged jobs and repeated **${whole(redis.repeated)}**. Quorate with its proxy lost **${whole(quorate.lost)}** and repeated **${whole(quorate.repeated)}**.
`;
}

export function experimentTable({ conditions, runs }: SavedExperiment): string {
  const lines = runs.map(({ system, fault, faults, acknowledged, lost, repeated }) => [
    `${fault === 'kill' ? '`kill -9`' : 'Network partition'}, ${faults} times`,
    system === 'redis' ? 'Redis' : 'Quorate',
    whole(acknowledged),
    `**${whole(lost)}**`,
    whole(repeated),
  ]);
  return `${table(['Fault', 'System', 'Acknowledged', 'Lost', 'Ran more than once'], lines)}\nMeasured ${conditions}.\n`;
}
