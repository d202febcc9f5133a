/** `npm run e2e -- failover`: counts what clients duplicate and lose when their node fails (docs/internals/testing.md#the-failover-run). */
import { parseArgs } from 'node:util';

import { parseInteger, UsageError } from '../../chaos/options.js';
import { Sandbox } from '../../chaos/processes/process-cluster.js';
import { countByText } from '../../chaos/verdict/check-calls.js';
import { describeCheck } from '../../chaos/verdict/check.js';
import { describeVerdict, exitCodeOf, VERDICT_EXIT_HELP, verdictOf } from '../../chaos/verdict/verdict.js';
import { runMain } from '../support/processes/run-main.js';
import { checkFailovers } from './checks.js';
import { whyClientIsMissing } from './clients.js';
import { EXPOSED_CALLS, runFailovers } from './run.js';

const HELP = `npm run e2e -- failover [options]
  --calls N   calls that ioredis, redis-py and the SDK each make (default: 200000)
  --faults N  kills, pauses and partitions in all (default: 30)
  --no-proxy  connect through a load balancer instead of quorate proxy, and leave out the SDK
  --help
Every call through the proxy or the SDK must run exactly once and get the right reply. A timeout fails speed, and any other
error fails safety.
${VERDICT_EXIT_HELP}`;

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      calls: { type: 'string', default: '200000' },
      faults: { type: 'string', default: '30' },
      'no-proxy': { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(HELP);
    return 0;
  }
  const faults = parseInteger(values.faults, 1, 1_000, 'faults');
  const calls = parseInteger(values.calls, faults * EXPOSED_CALLS, 10_000_000, 'calls');
  const usesProxy = !values['no-proxy'];
  const missing = whyClientIsMissing();
  if (missing !== null) throw new UsageError(missing);

  const note = (line: string): void => console.log(`${process.uptime().toFixed(0).padStart(4)} s  ${line}`);
  const sandbox = new Sandbox();
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
    process.once(signal, () => void sandbox.close().finally(() => process.exit(130)));
  const running = runFailovers(sandbox, { calls, faults, usesProxy, note });
  const outcome = await running.finally(() => sandbox.close());
  const { clients, splits, cpu } = outcome;
  note(`${faults} faults and ${splits} splits, ${usesProxy ? 'with' : 'without'} the proxy`);
  for (const counts of clients) {
    const { client, duplicated, lost, wrongReplies, failures, hits, crossing } = counts;
    console.log(
      `${client}: ${counts.calls} calls (${crossing} across shards), ${duplicated} ran more than once, ${lost} lost, ${wrongReplies} wrong replies, ` +
        `${failures.length} errors; ${hits} faults hit its node`,
    );
    for (const [text, count] of countByText(failures)) console.log(`  ${count} times: ${text}`);
  }
  const checks = checkFailovers(outcome, usesProxy);
  const verdict = verdictOf(checks, cpu);
  console.log(['', ...checks.flatMap(describeCheck), '', ...describeVerdict(verdict, checks)].join('\n'));
  return exitCodeOf(verdict);
}

await runMain('failover', main);
