/**
 * A library's producer and worker, and the record of their numbered jobs. Both report to this process through pipes, so
 * the record doesn't depend on the servers.
 */
import { spawn, type ChildProcessWithoutNullStreams } from 'node:child_process';
import { createInterface } from 'node:readline';

import { until } from '../../../../chaos/processes/process-cluster.js';
import { QUEUE_LIBRARIES, type LibraryName } from '../libraries.js';
import type { System } from './system.js';
import { pace } from '../../../support/real-time.mjs';

const RESTART_MS = 500;
/** Missing jobs count as lost once no job has run for this long. */
export const LOST_AFTER_MS = 40_000;
const ERROR_LINES_MAX = 100_000;

/** A line that the producer or the worker wrote to standard error, in the time of `performance.now`. */
export interface ErrorLine {
  readonly text: string;
  readonly atMs: number;
  readonly isFromProducer: boolean;
}

export class JobQueue {
  added = 0;
  readonly ran = new Set<number>();
  readonly repeated = new Set<number>();
  /** The jobs that BullMQ or Celery marked as failed. */
  readonly failed = new Set<number>();
  readonly errorLines: ErrorLine[] = [];
  lastRunMs = 0;
  onAcknowledged = (): void => undefined;
  private readonly unacknowledged = new Set<number>();
  private readonly producer: Driver;
  private readonly worker: Driver;

  /** The Node.js libraries detect a stalled job after `stallMs`. With null, BullMQ and Bull keep their defaults. */
  constructor(
    readonly library: LibraryName,
    ports: Pick<System, 'producerPort' | 'workerPort'>,
    readonly stallMs: number | null,
  ) {
    this.producer = new Driver(this, 'produce', ports.producerPort, this.unacknowledged);
    this.worker = new Driver(this, 'work', ports.workerPort);
  }

  get acknowledged(): number {
    return this.added - this.unacknowledged.size;
  }

  /** The distinct texts of `errorLines`. */
  get errors(): Set<string> {
    return new Set(this.errorLines.map(({ text }) => text));
  }

  /** How often the producer or the worker exited and was restarted. */
  get restarts(): number {
    return this.producer.restarts + this.worker.restarts;
  }

  untilReady(): Promise<void> {
    return until(() => this.producer.isReady && this.worker.isReady, 'the producer and the worker are ready');
  }

  addUpTo(count: number): void {
    const jobs = Array.from({ length: count - this.added }, () => this.added++);
    for (const job of jobs) this.unacknowledged.add(job);
    this.producer.send(jobs);
  }

  /** Waits until every job has been acknowledged and has run, or the missing ones count as lost. */
  untilDone(): Promise<void> {
    const startMs = performance.now();
    const isOver = (): boolean =>
      Math.min(this.acknowledged, this.ran.size) === this.added ||
      performance.now() - Math.max(startMs, this.lastRunMs) > LOST_AFTER_MS;
    return until(isOver, 'the worker is done', Infinity);
  }

  stop(): void {
    this.producer.stop();
    this.worker.stop();
  }

  /** Takes a line of the protocol that driver.mjs describes. */
  record(word: string, job: number): void {
    if (word === 'acknowledged') {
      this.unacknowledged.delete(job);
      this.onAcknowledged();
    } else if (word === 'ran') {
      if (this.ran.has(job)) this.repeated.add(job);
      else this.lastRunMs = performance.now();
      this.ran.add(job);
    } else if (word === 'failed') this.failed.add(job);
  }
}

/** A producer or a worker. It is restarted when it exits, as a supervisor would do. */
class Driver {
  isReady = false;
  restarts = 0;
  private child: ChildProcessWithoutNullStreams;
  private isStopped = false;

  constructor(
    private readonly queue: JobQueue,
    private readonly role: 'produce' | 'work',
    private readonly port: number,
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
    const { library, stallMs, errorLines } = this.queue;
    const { interpreter, driver, database } = QUEUE_LIBRARIES[library];
    const words = [driver, library, this.role, `redis://127.0.0.1:${this.port}/${database}`];
    const env = {
      ...process.env,
      C_FORCE_ROOT: '1',
      STALL_MS: stallMs?.toString(),
    };
    const child = spawn(interpreter, words, { cwd: import.meta.dirname, env, detached: true });
    child.stdin.on('error', () => undefined); // `exit` follows
    createInterface({ input: child.stdout }).on('line', (line) => {
      const [word = '', job] = line.split(' ');
      if (word === 'ready') this.isReady = true;
      else this.queue.record(word, Number(job));
    });
    createInterface({ input: child.stderr }).on('line', (text) => {
      if (errorLines.length < ERROR_LINES_MAX)
        errorLines.push({ text, atMs: performance.now(), isFromProducer: this.role === 'produce' });
    });
    child.once('exit', () => void pace(RESTART_MS, undefined, { ref: false }).then(() => this.restart()));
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
