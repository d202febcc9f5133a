/**
 * One run of the queue experiment: a producer adds numbered jobs and a worker runs them, while servers fail. Both report
 * to this process through pipes, so the count doesn't depend on the servers.
 */
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process';
import { createInterface } from 'node:readline';

import { Sandbox, until } from '../../../../chaos/processes/process-cluster.js';
import { QUEUE_LIBRARIES, type LibraryName } from '../libraries.js';
import { startQuorate } from './quorate.js';
import { startRedis } from './redis.js';
import type { Fault, System } from './system.js';

export const SYSTEMS = ['quorate', 'redis'] as const;

const RESTART_MS = 500;
/** Missing jobs count as lost once no job has run for this long. */
const LOST_AFTER_MS = 40_000;
/** How soon the Node.js libraries detect a stalled job: BullMQ's default, and the value for runs with faults. */
const DEFAULT_STALL_MS = 30_000;
const STALL_MS = 3_000;
const STDERR_LINES_KEPT = 20;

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

/** A producer or a worker. It is restarted when it exits, as a supervisor would do. */
class Driver {
  isReady = false;
  restarts = 0;
  readonly lastErrors: string[] = [];
  private child: ChildProcessWithoutNullStreams;
  private isStopped = false;

  constructor(
    private readonly options: Pick<ExperimentOptions, 'library' | 'fault'>,
    private readonly role: 'produce' | 'work',
    private readonly port: number,
    private readonly onJob: (job: number) => void,
    /** The jobs that a restarted producer has yet to add. */
    private readonly unfinished: ReadonlySet<number> = new Set(),
  ) {
    this.child = this.start();
  }

  send(jobs: Iterable<number>): void {
    this.child.stdin.write([...jobs].map((job) => `${job}\n`).join(''));
  }

  stop(): void {
    this.isStopped = true;
    this.killGroup();
  }

  private start(): ChildProcessWithoutNullStreams {
    const { library, fault } = this.options;
    const { interpreter, driver, database } = QUEUE_LIBRARIES[library];
    const words = [driver, library, this.role, `redis://127.0.0.1:${this.port}/${database}`];
    const env = {
      ...process.env,
      C_FORCE_ROOT: '1',
      STALL_MS: String(fault === 'none' ? DEFAULT_STALL_MS : STALL_MS),
    };
    const child = spawn(interpreter, words, { cwd: import.meta.dirname, env, detached: true });
    child.stdin.on('error', () => undefined); // `exit` follows
    createInterface({ input: child.stdout }).on('line', (line) => {
      const [word, job] = line.split(' ');
      if (word === 'ready') this.isReady = true;
      if (word === 'acknowledged' || word === 'ran') this.onJob(Number(job));
    });
    createInterface({ input: child.stderr }).on('line', (line) => {
      if (this.lastErrors.push(line) > STDERR_LINES_KEPT) this.lastErrors.shift();
    });
    child.once('exit', () => setTimeout(() => this.restart(), RESTART_MS).unref());
    return child;
  }

  private restart(): void {
    if (this.isStopped) return;
    this.killGroup();
    this.restarts++;
    this.child = this.start();
    this.send(this.unfinished);
  }

  /** Celery and RQ run jobs in child processes. */
  private killGroup(): void {
    try {
      if (this.child.pid !== undefined) process.kill(-this.child.pid, 'SIGKILL');
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'ESRCH') throw error;
    }
  }
}

/** `signal` kills all processes at once, for Ctrl-C. */
export async function runExperiment(options: ExperimentOptions, signal?: AbortSignal): Promise<Outcome> {
  const sandbox = new Sandbox();
  const drivers: Driver[] = [];
  let system: System | undefined;
  const close = (): Promise<void> => {
    for (const driver of drivers) driver.stop();
    system?.close();
    return sandbox.close();
  };
  signal?.addEventListener('abort', () => void close().finally(() => process.exit(130)));
  try {
    system = await (options.system === 'redis'
      ? startRedis(sandbox, options.fault)
      : startQuorate(sandbox, options.fault, QUEUE_LIBRARIES[options.library]));
    return await runJobs(system, options, drivers);
  } finally {
    for (const line of new Set(drivers.flatMap(({ lastErrors }) => lastErrors)))
      options.note(`${options.library} reported: ${line}`);
    await close();
  }
}

async function runJobs(system: System, options: ExperimentOptions, drivers: Driver[]): Promise<Outcome> {
  const { jobs, note } = options;
  const unacknowledged = new Set<number>();
  const ran = new Set<number>();
  const repeated = new Set<number>();
  let acknowledged = 0;
  let lastRunMs = 0;
  let onAcknowledged = (): void => undefined;
  const onAdded = (job: number): void => {
    if (unacknowledged.delete(job)) acknowledged++;
    onAcknowledged();
  };
  const onRun = (job: number): void => {
    if (ran.has(job)) repeated.add(job);
    else lastRunMs = performance.now();
    ran.add(job);
  };
  const producer = new Driver(options, 'produce', system.producerPort, onAdded, unacknowledged);
  const worker = new Driver(options, 'work', system.workerPort, onRun);
  drivers.push(producer, worker);
  await until(() => producer.isReady && worker.isReady, 'the producer and the worker are ready');

  const untilAcknowledged = (count: number): Promise<void> =>
    new Promise((resolve, reject) => {
      const timer = setTimeout(
        () => reject(new Error(`stuck after ${acknowledged} jobs`)),
        2 * LOST_AFTER_MS,
      );
      onAcknowledged = (): void => {
        timer.refresh();
        if (acknowledged < count) return;
        clearTimeout(timer);
        onAcknowledged = (): void => undefined;
        resolve();
      };
      onAcknowledged();
    });

  // The jobs are added in stages, with a fault a third of the way through each, so every fault hits a busy producer.
  const startMs = performance.now();
  const stages = system.prepareFault === null ? 1 : options.faults;
  const victims: string[] = [];
  for (let stage = 0; stage < stages; stage++) {
    const strike = await system.prepareFault?.(stage);
    const from = acknowledged;
    const to = Math.round((jobs * (stage + 1)) / stages);
    for (let job = from; job < to; job++) unacknowledged.add(job);
    producer.send(unacknowledged);
    if (strike !== undefined) {
      await untilAcknowledged(from + (to - from) / 3);
      victims.push(await strike());
      note(`${options.fault}: ${victims.at(-1)}; ${acknowledged} jobs acknowledged, ${ran.size} run`);
    }
    await untilAcknowledged(to);
  }
  const addedMs = performance.now();
  const isOver = (): boolean =>
    ran.size === jobs || performance.now() - Math.max(addedMs, lastRunMs) > LOST_AFTER_MS;
  await until(isOver, 'the worker is done', Infinity);
  return {
    acknowledged,
    lost: acknowledged - ran.size,
    repeated: repeated.size,
    victims,
    restarts: producer.restarts + worker.restarts,
    seconds: (lastRunMs - startMs) / 1000,
  };
}
