/**
 * Profiles this process with V8's sampling profilers while it keeps serving. No port is opened.
 *
 * A heap profile shows which functions allocated the memory that is still live. It isn't a heap snapshot, which would
 * pause the node for seconds and contain keys, values and the cluster secret.
 */
import { promisify } from 'node:util';
import { gzip } from 'node:zlib';
import type { Diagnostics } from '../../foundation/ports/index.js';

/** V8 has one profiler per process. */
let isRunning = false;

export const profileProcess: Diagnostics['profile'] = (kind, durationMs, done) => {
  if (isRunning) return done('another profile is being recorded', null);
  isRunning = true;
  const finish = (problem: string | null, bytes: Uint8Array | null): void => {
    isRunning = false;
    done(problem, bytes);
  };
  record(kind, durationMs).then(
    (bytes) => finish(null, new Uint8Array(bytes)),
    (error: unknown) => finish(String(error), null),
  );
};

async function record(kind: 'cpu' | 'heap', durationMs: number): Promise<Buffer> {
  const { Session } = await import('node:inspector/promises');
  const session = new Session();
  session.connect();
  try {
    await session.post(kind === 'cpu' ? 'Profiler.enable' : 'HeapProfiler.enable');
    await session.post(kind === 'cpu' ? 'Profiler.start' : 'HeapProfiler.startSampling');
    await new Promise((resolve) => setTimeout(resolve, durationMs).unref());
    const { profile } = await (kind === 'cpu'
      ? session.post('Profiler.stop')
      : session.post('HeapProfiler.stopSampling'));
    return await promisify(gzip)(JSON.stringify(profile));
  } finally {
    session.disconnect();
  }
}
