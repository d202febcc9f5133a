/** The results of `npm run e2e -- queues --docs`, as text for the README and the benchmarks page. Pure. */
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
  return `Of ${whole(quorate.acknowledged)} BullMQ jobs during ${quorate.faults} server kills, Quorate with
its proxy lost ${whole(quorate.lost)} and repeated ${whole(quorate.repeated)}. Redis with Sentinel and fsync lost ${whole(redis.lost)} and repeated ${whole(redis.repeated)}.`;
}

export function experimentTable({ conditions, runs }: SavedExperiment): string {
  const lines = runs.map(({ system, fault, faults, acknowledged, lost, repeated }) => [
    `${fault === 'kill' ? '`kill -9`' : 'Network partition'}, ${faults} times`,
    system === 'redis' ? 'Redis' : 'Quorate',
    whole(acknowledged),
    `**${whole(lost)}**`,
    whole(repeated),
  ]);
  return `${table(['Fault', 'System', 'Acknowledged', 'Lost', 'Ran more than once'], lines)}\n\`npm run e2e -- queues --docs\`: ${conditions}.\n`;
}
