/**
 * Inflates compressed gRPC messages. Small ones are inflated at once. Large ones are inflated in the background, one at a
 * time in the whole process, so that a few kilobytes from each of many calls can't become gigabytes together.
 */
import { unzip, unzipSync } from 'node:zlib';
import { plainBytes } from '../tcp/buffers.js';

/** The values of `grpc-encoding` that are understood, besides `identity`. */
export const ENCODINGS: readonly string[] = ['gzip', 'deflate'];
const AT_ONCE_BYTES_MAX = 64 * 1024;

export type Inflated = Uint8Array | 'tooLarge' | 'malformed';

interface Job {
  readonly bytes: Uint8Array;
  readonly bytesMax: number;
  readonly done: (result: Inflated) => void;
}

/** At most one for each open call. */
const waiting = new Set<Job>();
let isBusy = false;

/** Returns null if the message has to be inflated with `inflateLater`. */
export function inflateNow(bytes: Uint8Array, bytesMax: number): Inflated | null {
  if (bytes.length > AT_ONCE_BYTES_MAX) return null;
  try {
    return plainBytes(unzipSync(bytes, { maxOutputLength: Math.min(bytesMax, AT_ONCE_BYTES_MAX) }));
  } catch (error) {
    const failure = failureOf(error);
    return failure === 'tooLarge' && bytesMax > AT_ONCE_BYTES_MAX ? null : failure;
  }
}

/** Returns a function that gives the job up; `done` is not called then. */
export function inflateLater(bytes: Uint8Array, bytesMax: number, done: Job['done']): () => void {
  const job = { bytes, bytesMax, done };
  waiting.add(job);
  runNext();
  return () => void waiting.delete(job);
}

function runNext(): void {
  const [job] = waiting;
  if (isBusy || job === undefined) return;
  isBusy = true;
  unzip(job.bytes, { maxOutputLength: job.bytesMax, chunkSize: 256 * 1024 }, (error, result) => {
    isBusy = false;
    if (waiting.delete(job)) job.done(error === null ? plainBytes(result) : failureOf(error));
    runNext();
  });
}

function failureOf(error: unknown): Inflated {
  return (error as { code?: unknown }).code === 'ERR_BUFFER_TOO_LARGE' ? 'tooLarge' : 'malformed';
}
