/** Lowers CPU priorities on Linux, for a node while it starts and for V8's helper threads. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import os from 'node:os';

/** This nice value gives a tenth of the normal CPU weight. It only has an effect while the machine is busy. */
const START_NICE = 10;
const START_MS = 4_000;
/**
 * The delay before retrying a priority change. Without privileges, the kernel accepts only one change per 100 ms across
 * all processes.
 */
const RETRY_MS = 250;

export interface Autogroup {
  /**
   * The nice value of the Unix session that this process leads. Null if it isn't a session leader or the system has no
   * autogroups (see sched(7)).
   */
  nice(): number | null;
  /** Throws if the kernel temporarily rejects the change. */
  setNice(nice: number): void;
}

const FILE = '/proc/self/autogroup';

export const autogroup: Autogroup = {
  nice: () => {
    try {
      // The fields after the name are state, parent, process group and session.
      const session = readFileSync('/proc/self/stat', 'utf8').split(') ').at(-1)?.split(' ')[3];
      const nice = / nice (-?\d+)$/.exec(readFileSync(FILE, 'utf8').trim())?.[1];
      return session === String(process.pid) && nice !== undefined ? Number(nice) : null;
    } catch {
      return null;
    }
  },
  setNice: (nice) => writeFileSync(FILE, String(nice)),
};

/**
 * Lowers a node's priority while it starts. A starting node spends seconds compiling, loading and catching up. At
 * normal priority, it would take CPU time from the machine's other nodes, which serve its shards in the meantime.
 *
 * This uses Linux autogroups (see sched(7)), the only priority that an unprivileged process can lower and then raise
 * again. It applies to a whole session, so it is changed only if this process is the session leader, as it is under
 * supervisors and `quorate dev`. The call has no effect in other processes, or where the kernel divides CPU time by
 * cgroup instead of by autogroup.
 *
 * Call this before anything else. A priority that a user has set is left unchanged.
 */
export function lowerPriorityWhileStarting(group: Autogroup = autogroup): void {
  if (group.nice() !== 0) return;
  try {
    group.setNice(START_NICE);
  } catch {
    return; // best effort
  }
  const restore = (): void => {
    if (group.nice() !== START_NICE) return; // a user has changed it in the meantime
    try {
      group.setNice(0);
    } catch {
      setTimeout(restore, RETRY_MS).unref();
    }
  };
  setTimeout(restore, START_MS).unref();
}

/** This nice value gives a tenth of the normal CPU weight. */
const HELPER_NICE = 10;
/**
 * The number of V8 helper threads: one for delayed tasks, plus the default number of workers (`--v8-pool-size`).
 * Node.js starts them before any other thread.
 */
const HELPERS = 1 + 4;

/**
 * Gives V8's garbage collection and compilation threads a lower priority than the event loop, which sends all replies.
 * This matters when processes share few cores. A process may produce a lot of garbage, for example while it receives a
 * checkpoint. At normal priority, its helper threads would then use up the CPU share that its event loop needs.
 *
 * This is done only where Linux gives each session its own CPU share (autogroups; see sched(7)), so that the helpers
 * yield only to this process's threads. If they yielded to all processes, they could be starved, and the event loop
 * sometimes waits for them.
 *
 * Call this once, at any time.
 */
export function lowerHelperPriority(): void {
  const options = [...process.execArgv, process.env['NODE_OPTIONS']].join(' ');
  if (autogroup.nice() === null || /--v8[-_]pool/.test(options)) return; // no autogroup, or an unknown helper count
  try {
    const threads = readdirSync('/proc/self/task').map(Number);
    for (const thread of inOrderOfStart(threads, process.pid).slice(1, 1 + HELPERS))
      os.setPriority(thread, Math.max(os.getPriority(thread), HELPER_NICE));
  } catch {
    // Not permitted here, so leave the priorities unchanged.
  }
}

/**
 * Sorts thread ids by start time, beginning with `first`. The kernel assigns increasing ids, and wraps around after the
 * highest.
 */
export function inOrderOfStart(threads: readonly number[], first: number): number[] {
  const order = (thread: number): number => (thread >= first ? thread : thread + 2 ** 32);
  return threads.toSorted((a, b) => order(a) - order(b));
}
