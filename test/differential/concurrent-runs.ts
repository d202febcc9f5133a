/** Runs the workloads of test/support/concurrent-scripts.ts on real servers. */
import { workloadsOf, type Command, type Values } from '../support/concurrent-scripts.js';
import { RawClient } from './raw-client.js';

/** Runs a seed's workloads on each server, after emptying it. Returns the violated properties. */
export async function runConcurrentScripts(
  ports: Readonly<Record<string, number>>,
  seed: number,
): Promise<string[]> {
  const violations: string[] = [];
  for (const [server, port] of Object.entries(ports)) {
    await send(port, [[['FLUSHALL']]]);
    for (const workload of workloadsOf(seed, 'concurrent:')) {
      // Redis 8 may give consecutive scripts the same time. Quorate never does, and these checks rely on that.
      if (server === 'redis' && workload.pipelines.flat(2).some((word) => /\bTIME\b/.test(word))) continue;
      const violation = workload.check(await send(port, workload.pipelines));
      if (violation !== null) violations.push(`seed ${seed}, ${server}, ${workload.name}: ${violation}`);
    }
  }
  return violations;
}

async function send(port: number, pipelines: readonly (readonly Command[])[]): Promise<Values[][]> {
  const clients = await Promise.all(pipelines.map(() => RawClient.connect(port)));
  try {
    const replies = await Promise.all(clients.map((client, i) => client.ask(pipelines[i] ?? [])));
    return replies.map((each) => each.map(valuesOf));
  } finally {
    for (const client of clients) client.close();
  }
}

/** No value in these replies has a line break, or begins with one of RESP's type characters. */
function valuesOf(reply: string): Values {
  return reply
    .split('\r\n')
    .filter((line) => /^[^*$]/.test(line))
    .map((line) => line.replace(/^[:+]/, ''));
}
