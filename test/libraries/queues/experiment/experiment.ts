/** One run of the queue experiment: a producer adds numbered jobs and a worker runs them, while servers fail. */
import { Sandbox } from '../../../../chaos/processes/process-cluster.js';
import { QUEUE_LIBRARIES, type LibraryName } from '../libraries.js';
import { JobQueue, LOST_AFTER_MS } from './job-queue.js';
import { startQuorate } from './quorate.js';
import { startRedis } from './redis.js';
import type { Fault, System } from './system.js';

export const SYSTEMS = ['quorate', 'redis'] as const;

/** How soon the Node.js libraries detect a stalled job in runs with faults. */
const STALL_MS = 3_000;
const ERRORS_SHOWN = 40;

export interface ExperimentOptions {
  readonly system: (typeof SYSTEMS)[number];
  readonly library: LibraryName;
  readonly jobs: number;
  readonly fault: Fault;
  readonly faults: number;
  readonly note: (line: string) => void;
}

export interface Outcome {
  readonly acknowledged: number;
  /** Jobs that were acknowledged and never ran. */
  readonly lost: number;
  /** Jobs that ran more than once. */
  readonly repeated: number;
  /** The victim of each fault. */
  readonly victims: readonly string[];
  /** How often the producer or the worker exited and was restarted. */
  readonly restarts: number;
  /** The time from adding the first job to running the last job. */
  readonly seconds: number;
}

/** `signal` kills all processes at once, for Ctrl-C. */
export async function runExperiment(options: ExperimentOptions, signal?: AbortSignal): Promise<Outcome> {
  const sandbox = new Sandbox().withFastElections();
  let queue: JobQueue | undefined;
  let system: System | undefined;
  const close = (): Promise<void> => {
    queue?.stop();
    system?.close();
    return sandbox.close();
  };
  signal?.addEventListener('abort', () => void close().finally(() => process.exit(130)));
  try {
    system = await (options.system === 'redis'
      ? startRedis(sandbox, options.fault)
      : startQuorate(sandbox, options.fault, QUEUE_LIBRARIES[options.library]));
    queue = new JobQueue(options.library, system, options.fault === 'none' ? null : STALL_MS);
    return await runJobs(system, options, queue);
  } finally {
    for (const line of [...(queue?.errors ?? [])].slice(-ERRORS_SHOWN))
      options.note(`${options.library} reported: ${line}`);
    await close();
  }
}

async function runJobs(system: System, options: ExperimentOptions, queue: JobQueue): Promise<Outcome> {
  const { jobs, note } = options;
  await queue.untilReady();

  const untilAcknowledged = (count: number): Promise<void> =>
    new Promise((resolve, reject) => {
      const timer = setTimeout(
        () => reject(new Error(`stuck after ${queue.acknowledged} jobs`)),
        2 * LOST_AFTER_MS,
      );
      queue.onAcknowledged = (): void => {
        timer.refresh();
        if (queue.acknowledged < count) return;
        clearTimeout(timer);
        queue.onAcknowledged = (): void => undefined;
        resolve();
      };
      queue.onAcknowledged();
    });

  // The jobs are added in stages, with a fault a third of the way through each, so every fault hits a busy producer.
  const startMs = performance.now();
  const stages = system.prepareFault === null ? 1 : options.faults;
  const victims: string[] = [];
  for (let stage = 0; stage < stages; stage++) {
    const strike = await system.prepareFault?.(stage);
    const from = queue.acknowledged;
    const to = Math.round((jobs * (stage + 1)) / stages);
    queue.addUpTo(to);
    if (strike !== undefined) {
      await untilAcknowledged(from + (to - from) / 3);
      victims.push(await strike());
      note(
        `${options.fault}: ${victims.at(-1)}; ${queue.acknowledged} jobs acknowledged, ${queue.ran.size} run`,
      );
    }
    await untilAcknowledged(to);
  }
  await queue.untilDone();
  const { acknowledged, ran, repeated, restarts, lastRunMs } = queue;
  return {
    acknowledged,
    lost: acknowledged - ran.size,
    repeated: repeated.size,
    victims,
    restarts,
    seconds: (lastRunMs - startMs) / 1000,
  };
}
