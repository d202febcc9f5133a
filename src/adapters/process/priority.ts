/** Lowers CPU priorities on Linux: of a node while it starts, and of V8's helper threads. */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import os from 'node:os';

/** A tenth of the usual weight. It has an effect only while the machine is busy. */
const START_NICE = 10;
const START_MS = 4_000;
/** Without privileges the kernel accepts one change in 100 ms, for all processes together. */
const RETRY_MS = 250;

export interface Autogroup {
  /** Priority of the session that this process leads; null if it leads none, or the system has no autogroups. */
  nice(): number | null;
  /** Throws when the kernel refuses the change for now. */
  setNice(nice: number): void;
}

const FILE = '/proc/self/autogroup';

export const autogroup: Autogroup = {
  nice: () => {
    try {
      // The fields behind the name: state, parent, process group, session.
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
 * Lowers the priority of a node while it starts. It compiles, loads and catches up for seconds; other nodes on
 * the same machine, which serve its shards meanwhile, would wait for the processor
 * (`docs/benchmarks/2026-12.md`).
 *
 * This uses Linux' autogroups, sched(7): the only priority that a process without privileges may lower and then
 * raise again. It applies to a whole session, so it is changed only if this process leads its session, as it
 * does under supervisors and `quorate dev`. Elsewhere, and where control groups are used instead, nothing
 * changes.
 *
 * Called first of all. A priority that was set by a user stays as it is.
 */
export function lowerPriorityWhileStarting(group: Autogroup = autogroup): void {
  if (group.nice() !== 0) return;
  try {
    group.setNice(START_NICE);
  } catch {
    return; // not this time; nothing depends on it
  }
  const restore = (): void => {
    if (group.nice() !== START_NICE) return; // a user has set another one meanwhile
    try {
      group.setNice(0);
    } catch {
      setTimeout(restore, RETRY_MS).unref();
    }
  };
  setTimeout(restore, START_MS).unref();
}

/** A tenth of the usual weight. */
const HELPER_NICE = 10;
/**
 * Node starts them before any other thread: one for delayed tasks, and the default number of workers
 * (`--v8-pool-size`).
 */
const HELPERS = 1 + 4;

/**
 * Gives V8's helper threads, which collect garbage and compile, a lower priority than the event loop, from
 * which all answers come. Where processes share few cores, and one produces much garbage (while it receives a
 * checkpoint, for example), its helpers would otherwise use up the processor share for which its event loop
 * waits (`docs/benchmarks/2026-12.md`).
 *
 * This is done only where Linux gives each session its own share (autogroups, sched(7)). There the helpers
 * yield to the threads of this process alone. If they yielded to all processes, they might not run for long,
 * and the event loop sometimes waits for them.
 *
 * Called once, at any time.
 */
export function lowerHelperPriority(): void {
  const options = [...process.execArgv, process.env['NODE_OPTIONS']].join(' ');
  if (autogroup.nice() === null || /--v8[-_]pool/.test(options)) return; // the number of helpers is unknown
  try {
    const threads = readdirSync('/proc/self/task').map(Number);
    for (const thread of inOrderOfStart(threads, process.pid).slice(1, 1 + HELPERS))
      os.setPriority(thread, HELPER_NICE);
  } catch {
    // Not permitted here: the priorities stay as they are.
  }
}

/** The kernel numbers threads upwards, and starts over after its highest number. */
export function inOrderOfStart(threads: readonly number[], first: number): number[] {
  const order = (thread: number): number => (thread >= first ? thread : thread + 2 ** 32);
  return threads.toSorted((a, b) => order(a) - order(b));
}
