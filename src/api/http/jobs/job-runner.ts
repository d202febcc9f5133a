/** Runs the jobs of the HTTP API, and logs them. At each node, a user has one job that moves data at a time. */
import { QuorateError } from '../../../base/index.js';
import type { HttpResponse } from '../../../ports/index.js';
import type { Act } from '../../../access/index.js';
import { demand, type Caller } from '../node-calls.js';
import { jsonResponse } from '../responses.js';
import type { DataJobs } from './data-jobs.js';
import { HttpJob, type DownloadedFile } from './http-job.js';

export interface JobKind {
  readonly name: keyof DataJobs;
  /** These are checked first, so that only such users can occupy the node. Each call of the job is checked, too. */
  readonly rights: readonly Act[];
  readonly movesData: boolean;
  /** Null: the response is JSON. */
  readonly file: DownloadedFile | null;
}

export class JobRunner {
  /** By user, so that no user can block the job of another. */
  private readonly running = new Map<string, { readonly name: string; readonly sinceMs: number }>();

  /** `query` was checked against the schema of the job's route. Resolves to null if it has answered with a download. */
  async run(caller: Caller, kind: JobKind, query: object): Promise<HttpResponse | null> {
    const { deps, session } = caller;
    const { name, movesData } = kind;
    for (const act of kind.rights) demand(session, act);
    if (deps.loadDataJobs === undefined)
      throw new QuorateError(
        'REFUSED',
        'a node inside an application runs no such job: use the command line',
      );
    if (deps.nodeId() === 0)
      throw new QuorateError('NOT_INITIALISED', 'this node is no member of a cluster yet');
    const sinceMs = deps.clock.monoMs();
    const { principal, client } = session.login;
    if (movesData) this.occupy(principal.name, name, sinceMs);
    const logger = deps.logger.child({
      component: 'backup',
      correlationId: session.correlationId,
      job: name,
    });
    logger.info('a job begins', { user: principal.name, client: client.address });
    const job = new HttpJob(caller, logger, kind.file);
    const tookMs = (): number => Math.round(deps.clock.monoMs() - sinceMs);
    try {
      const result = await (await deps.loadDataJobs())[name](job, query as never);
      logger.info('a job is done', { tookMs: tookMs() });
      job.stream?.end();
      return job.stream === null ? jsonResponse(result) : null;
    } catch (error) {
      job.stream?.abort();
      if (!QuorateError.is(error)) throw error;
      logger.warn('a job has failed', { reason: error.code, why: error.message, tookMs: tookMs() });
      throw error;
    } finally {
      job.transport.close();
      if (movesData) this.running.delete(principal.name);
    }
  }

  private occupy(user: string, name: string, nowMs: number): void {
    const other = this.running.get(user);
    if (other !== undefined) {
      const seconds = Math.round((nowMs - other.sinceMs) / 1000);
      throw new QuorateError(
        'REFUSED',
        `this node runs one upload or download at a time for user ${user}, and its ${other.name} began ${seconds} s ago`,
        { next: 'wait until that has ended, or ask another node' },
      );
    }
    this.running.set(user, { name, sinceMs: nowMs });
  }
}
