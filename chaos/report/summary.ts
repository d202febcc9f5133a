/** Formats the report as a text summary that takes ten seconds to read. */
import { describeSlots } from '../slot-ranges.js';
import { outagesWithQuorum } from '../verdict/check-availability.js';
import { describeCheck } from '../verdict/check.js';
import { describeVerdict } from '../verdict/verdict.js';
import { during, lengthOf } from './outages.js';
import type { Outage, ReportedFault } from './reported-outages.js';
import type { Report } from './report.js';

const SHARDS_SHOWN = 3;

export function summaryOf(report: Report): string[] {
  const { seconds, faults, ranges, checks } = report;
  const sum = (name: 'acknowledged' | 'rejected' | 'unknown'): string =>
    seconds.reduce((total, second) => total + second[name], 0).toLocaleString('en');
  const silent = seconds.filter(({ acknowledged }) => acknowledged === 0).length;
  const worst = ranges
    .map(({ longest }) => longest)
    .sort((a, b) => lengthOf(b) - lengthOf(a))
    .filter(({ shard }, i, all) => all.findIndex((other) => other.shard === shard) === i)
    .slice(0, SHARDS_SHOWN);
  return [
    ...describeVerdict(report.verdict, checks),
    '',
    `run         seed ${report.seed}, ${report.nodes} nodes, ${seconds.length} s`,
    `operations  ${sum('acknowledged')} acknowledged, ${sum('rejected')} rejected, ${sum('unknown')} with an unknown outcome`,
    `available   operations were acknowledged in ${seconds.length - silent} of ${seconds.length} seconds; ` +
      `shards accepted writes ${shareOf(report)} % of the time`,
    ...worst.map((longest, i) => `${i === 0 ? 'no writes  ' : '           '} ${pauseOf(longest, faults)}`),
    `minority    ${minorityLine(report)}`,
    `one fault   ${oneFaultLine(report)}`,
    `faults      ${countsOf(faults)}`,
    '',
    ...checks.flatMap(describeCheck),
    ...(report.unchecked ?? []).map((line) => `  not   ${line}`),
    '',
    `repeat: ${report.repeat}`,
  ];
}

function minorityLine({ ranges, faults }: Report): string {
  const [worst] = ranges.flatMap(outagesWithQuorum).sort((a, b) => lengthOf(b) - lengthOf(a));
  if (worst === undefined)
    return 'no outage of a second or more while a majority of the replicas were healthy';
  return `longest outage while a majority of the replicas were healthy: ${pauseOf(worst, faults)}`;
}

function oneFaultLine({ oneFault }: Report): string {
  if (oneFault === null) return 'no outage of a second or more while only one fault was active';
  return `longest outage while only one fault was active: ${pauseOf(oneFault.longest, [oneFault.fault])}`;
}

/** The availability in percent, counting only the outages that are long enough to report. */
function shareOf({ ranges, durationMs }: Report): string {
  const lostMs = ranges.flatMap(({ outages }) => outages).reduce((sum, outage) => sum + lengthOf(outage), 0);
  return (100 * (1 - lostMs / (durationMs * ranges.length))).toFixed(1);
}

/** Lists the longest outage of every slot range. */
export function pausesOf({ ranges, faults }: Report): string[] {
  return [
    'longest time without an acknowledged write, and the faults that were active:',
    ...ranges.map((range) => `  ${describeSlots(range)}, ${pauseOf(range.longest, faults)}`),
  ];
}

function pauseOf(longest: Outage, faults: readonly ReportedFault[]): string {
  const on = during(faults, longest).map(nameOf);
  const { shard, faulty, replicas } = longest;
  const words = [
    `shard ${shard}: ${(lengthOf(longest) / 1000).toFixed(1)} s starting at ${clockOf(longest.fromMs)}`,
    faulty > 0 ? `${faulty} of its ${replicas} replicas affected` : 'none of its replicas affected',
  ];
  return on.length === 0 ? words.join(', ') : `${words.join(', ')} (${on.join(', ')})`;
}

function nameOf({ kind, node }: ReportedFault): string {
  return node === 0 ? kind : `${kind} of node ${node}`;
}

function clockOf(atMs: number): string {
  const seconds = Math.floor(atMs / 1000);
  return `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, '0')}`;
}

function countsOf(faults: readonly ReportedFault[]): string {
  const counts = new Map<string, number>();
  for (const { kind } of faults) counts.set(kind, (counts.get(kind) ?? 0) + 1);
  return [...counts].map(([kind, count]) => `${kind} ${count}`).join(', ') || 'none';
}
