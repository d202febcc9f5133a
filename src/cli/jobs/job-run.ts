/** Runs the code of a command as a job inside a node: without a terminal and without questions, and with JSON as its result. */
import type { JobContext } from '../../api/index.js';
import { VERSION } from '../../base/index.js';
import { connectWith, type ClientPorts } from '../../client/index.js';
import type { Tty } from '../runtime/cli-deps.js';
import { CommandRun, type ClusterRun } from '../runtime/command-run.js';

/** Once the client has left, a pause only keeps a loop from spinning. */
const ABANDONED_SLEEP_MS = 10;

export type JobPorts = Pick<ClientPorts, 'clock' | 'timers' | 'entropy' | 'formats'>;

/** Resolves to what the work has printed last. `timeoutMs` is the command's `--timeout`. */
export async function runAsJob(
  job: JobContext,
  ports: JobPorts,
  timeoutMs: number,
  work: (run: ClusterRun) => Promise<unknown>,
): Promise<object> {
  let printed = '{}';
  const sleepers = new Set<() => void>();
  const deps: ClusterRun['deps'] = {
    control: job.control,
    async connect(options) {
      job.throwIfAbandoned();
      const client = await connectWith({ ...ports, transport: job.transport, tracer: null }, options);
      job.onAbandoned(() => void client.close());
      return client;
    },
    defaultEndpoints: () => Promise.resolve([job.endpoint]),
    readVersion: () => Promise.resolve(VERSION),
    print: (line) => (printed = line),
    printError: (line) => job.note(line),
    tty: noTerminal(job, ports, sleepers),
  };
  try {
    await work(new CommandRun(deps, { json: true, yes: true }, timeoutMs));
    return JSON.parse(printed) as object;
  } finally {
    for (const wake of sleepers) wake();
  }
}

/** There is no Ctrl-C. A job ends because its calls fail, so nothing of it runs on afterwards. */
function noTerminal(job: JobContext, { clock, timers }: JobPorts, sleepers: Set<() => void>): Tty {
  let sleepMsMax = Infinity;
  job.onAbandoned(() => {
    sleepMsMax = ABANDONED_SLEEP_MS;
    for (const wake of sleepers) wake();
  });
  return {
    ask: null,
    columns: 0,
    width: 0,
    screen: null,
    showProgress: () => undefined,
    emphasise: (text) => text,
    onInterrupt: () => () => undefined,
    monoMs: () => clock.monoMs(),
    sleep: (ms) =>
      new Promise((resolve) => {
        const wake = (): void => {
          sleepers.delete(wake);
          cancel();
          resolve();
        };
        const cancel = timers.after(Math.min(ms, sleepMsMax), wake);
        sleepers.add(wake);
      }),
  };
}
