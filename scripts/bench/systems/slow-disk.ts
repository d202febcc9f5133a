/**
 * Simulates a slow disk: every call that makes data durable returns later. Other writes only reach the page cache, so
 * they aren't delayed.
 */
import type { BenchContext } from '../bench-context.js';

export const SLOW_SYNC_MS = 10;

/**
 * With a seccomp filter, strace stops a thread only at the listed calls, but not before the thread has made one of them.
 * So the list includes a call that each new thread makes, in C programs and in Go programs. Otherwise a thread that never
 * syncs would be stopped at every system call.
 */
// prettier-ignore
const TRACER = ['strace', '-D', '-f', '--seccomp-bpf', '-qq', '-o', '/dev/null', '-e', 'signal=none',
  '-e', 'trace=fsync,fdatasync,set_robust_list,sigaltstack',
  '-e', `inject=fsync,fdatasync:delay_exit=${SLOW_SYNC_MS * 1000}`];

/** Servers that are started with the returned context have a slow disk. */
export function withSlowDisk(context: BenchContext): BenchContext {
  const preload = new URL(`slow-synced-writes.mjs?ms=${SLOW_SYNC_MS}`, import.meta.url).href;
  return { ...context, tracer: TRACER, nodeArgs: [...context.nodeArgs, '--import', preload] };
}
