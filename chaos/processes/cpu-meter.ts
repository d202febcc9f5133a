/**
 * Measures how many CPU cores the machine leaves for a run: those that this process may use, less what other processes
 * and the hypervisor take. The time of this process and its descendants is never subtracted. So a node that hangs, spins
 * or is paused can't make the machine look starved, as it could with a measure of delays or of load.
 */
import { readdirSync, readFileSync } from 'node:fs';

import { machineCores } from '../../src/adapters/platform/resources.js';
import type { Span } from '../report/outages.js';

const EVERY_MS = 1_000;
/** The unit of the times in /proc. */
const TICK_MS = 10;
/** The flag of a kernel thread in /proc/PID/stat. Those threads do the run's disk and network I/O. */
const KERNEL_THREAD = 0x200000;

export interface CpuSample {
  readonly atMs: number;
  /** A running total of the CPU time that was left for the run, whether it used that time or not. */
  readonly leftMs: number;
}

export interface CpuRecord {
  /** The cores that the run could use on an otherwise idle machine. A CPU quota lowers this number. */
  readonly coresMax: number;
  readonly samples: readonly CpuSample[];
}

/** For a run that can't measure its machine. Such a machine never counts as starved. */
export const NO_CPU_RECORD: CpuRecord = { coresMax: 0, samples: [] };

/** The average number of cores that were left during the span, or null if that wasn't measured. */
export function coresLeft({ coresMax, samples }: CpuRecord, { fromMs, untilMs }: Span): number | null {
  const first = samples.filter(({ atMs }) => atMs <= fromMs).at(-1) ?? samples[0];
  const last = samples.find(({ atMs }) => atMs >= untilMs) ?? samples.at(-1);
  if (first === undefined || last === undefined || last.atMs <= first.atMs) return null;
  return Math.max(0, Math.min(coresMax, (last.leftMs - first.leftMs) / (last.atMs - first.atMs)));
}

/** Starts to sample once a second. The returned function stops that. */
export function startCpuMeter(nowMs: () => number): () => CpuRecord {
  if (process.platform !== 'linux') return () => NO_CPU_RECORD;
  const samples: CpuSample[] = [];
  const kernelTicks = new Map<number, number>();
  const sample = (): void => {
    const atMs = nowMs();
    const pids = readdirSync('/proc').filter((name) => /^\d+$/.test(name));
    const { cores, takenMs } = takenByOthers(process.pid, kernelTicks, {
      status: read('/proc/self/status'),
      machine: read('/proc/stat'),
      processes: pids.map((pid) => read(`/proc/${pid}/stat`)),
    });
    samples.push({ atMs, leftMs: cores * atMs - takenMs });
  };
  sample();
  const timer = setInterval(sample, EVERY_MS).unref();
  return () => {
    clearInterval(timer);
    sample();
    return { coresMax: machineCores(), samples };
  };
}

/** The contents of /proc/self/status, /proc/stat and every /proc/PID/stat. */
export interface ProcFiles {
  readonly status: string;
  readonly machine: string;
  readonly processes: readonly string[];
}

/**
 * Counts the cores that `root` may run on, and the time on them that went to others since the machine started.
 * `kernelTicks` keeps each kernel thread's time between calls, because /proc forgets it when the thread exits.
 */
export function takenByOthers(
  root: number,
  kernelTicks: Map<number, number>,
  files: ProcFiles,
): { cores: number; takenMs: number } {
  const allowed = /^Cpus_allowed_list:\s*(\S+)/m.exec(files.status)?.[1] ?? '0-Infinity';
  const ranges = allowed.split(',').map((range) => range.split('-').map(Number));
  let cores = 0;
  let ticks = 0;
  for (const [, core, times = ''] of files.machine.matchAll(/^cpu(\d+) (.*)$/gm)) {
    if (!ranges.some(([first = 0, last = first]) => Number(core) >= first && Number(core) <= last)) continue;
    const [user = 0, nice = 0, system = 0, , , , , steal = 0] = times.split(' ').map(Number);
    cores++;
    ticks += user + nice + system + steal;
  }
  const processes = files.processes.filter((line) => line !== '').map(parseProcess);
  const ticksOfTree = (pid: number): number =>
    processes.reduce(
      (sum, each) => sum + (each.pid === pid ? each.ticks : each.parent === pid ? ticksOfTree(each.pid) : 0),
      0,
    );
  for (const each of processes) if (each.isKernel) kernelTicks.set(each.pid, each.ticks);
  for (const own of [ticksOfTree(root), ...kernelTicks.values()]) ticks -= own;
  return { cores, takenMs: TICK_MS * ticks };
}

/** `ticks` includes the children that have exited, so a killed node's time stays with the run. See proc_pid_stat(5). */
function parseProcess(line: string): { pid: number; parent: number; isKernel: boolean; ticks: number } {
  // The second field is the name, which may contain spaces and parentheses.
  const fields = line.slice(line.lastIndexOf(')') + 2).split(' ');
  return {
    pid: parseInt(line, 10),
    parent: Number(fields[1]),
    isKernel: (Number(fields[6]) & KERNEL_THREAD) !== 0,
    ticks: fields.slice(11, 15).reduce((sum, field) => sum + Number(field), 0),
  };
}

/** Returns '' if the process has exited, or is hidden from this user. */
function read(file: string): string {
  try {
    return readFileSync(file, 'latin1');
  } catch {
    return '';
  }
}
