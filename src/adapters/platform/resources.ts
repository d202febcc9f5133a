/** The memory, cores and open files that the process may use, and how much it uses. */
import { readFileSync } from 'node:fs';
import { availableParallelism, machine, release, totalmem, type } from 'node:os';
import { HTTP_CONNECTIONS_MAX } from '../../foundation/base/index.js';
import type { ProcessStats } from '../../foundation/ports/index.js';
import { cgroupsOf, type Cgroup, type ReadText } from './cgroups.js';

export function machineMemoryBytes(read: ReadText = readText): number {
  const limits = cgroupsOf('memory', read).map((group) => memoryLimitOf(group, read));
  return lowest([totalmem(), process.constrainedMemory(), ...limits]);
}

/**
 * Above `memory.high`, the kernel doesn't kill a process, but almost stops it. Cgroups v1 also report the limits of
 * ancestors that a container can't see, such as that of an ECS task.
 */
function memoryLimitOf({ directory, isTop }: Cgroup, read: ReadText): number {
  const own = ['max', 'high', 'limit_in_bytes'].map((name) => read(`${directory}/memory.${name}`));
  const stat = isTop ? read(`${directory}/memory.stat`) : '';
  return lowest([...own, /^hierarchical_memory_limit (\d+)/m.exec(stat)?.[1]].map(Number));
}

/** The cgroup with the lowest memory limit, or null if no cgroup has a limit below the machine's memory. */
export function limitingMemoryGroup(read: ReadText = readText): string | null {
  const groups = cgroupsOf('memory', read);
  const limits = groups.map((group) => memoryLimitOf(group, read));
  return groups[limits.indexOf(lowest([totalmem(), ...limits]))]?.directory ?? null;
}

/** The fields of `memory.stat` for memory that the kernel can't reclaim, in cgroups v1 and v2. */
const UNRECLAIMABLE = {
  v1: /^(total_rss|total_shmem) (\d+)/gm,
  v2: /^(anon|shmem|sock|slab_unreclaimable|kernel_stack|pagetables) (\d+)/gm,
};

/** The memory of a cgroup's processes and sockets, without cached files and code. The processes count up to `processBytesMax`. */
export function groupUsedBytes(group: string, processBytesMax: number, read: ReadText = readText): number {
  const stat = read(`${group}/memory.stat`);
  const isV1 = stat.includes('total_rss');
  let usedBytes = isV1 ? Number(read(`${group}/memory.kmem.tcp.usage_in_bytes`)) : 0;
  for (const [, name, bytes] of stat.matchAll(isV1 ? UNRECLAIMABLE.v1 : UNRECLAIMABLE.v2))
    usedBytes += Math.min(
      Number(bytes),
      name === 'anon' || name === 'total_rss' ? processBytesMax : Infinity,
    );
  return usedBytes;
}

/** Whether a cgroup counts the kernel's buffers for sockets. In cgroups v1, they need a limit of their own for that. */
export function groupCountsSockets(group: string, read: ReadText = readText): boolean {
  const limit = read(`${group}/memory.kmem.tcp.limit_in_bytes`);
  return limit === '' ? /^sock /m.test(read(`${group}/memory.stat`)) : Number.isSafeInteger(Number(limit));
}

/** The TCP sockets of this network namespace. A socket that no process has open has the inode 0. */
function readSockets(read: ReadText): { inode: number; unsentBytes: number; unreadBytes: number }[] {
  const table = `${read('/proc/self/net/tcp')}\n${read('/proc/self/net/tcp6')}`;
  return [...table.matchAll(/^ *\d+: \S+ \S+ \S+ (\w+):(\w+)(?: +\S+){4} +(\d+)/gm)].map(
    ([, unsent = '', unread = '', inode]) => ({
      inode: Number(inode),
      unsentBytes: parseInt(unsent, 16),
      unreadBytes: parseInt(unread, 16),
    }),
  );
}

/** The bytes in the send and receive queues of each TCP socket that has any, by the socket's inode. */
export function readSocketQueues(read: ReadText = readText): Map<number, number> {
  const queues = new Map<number, number>();
  for (const { inode, unsentBytes, unreadBytes } of readSockets(read))
    if (unsentBytes + unreadBytes > 0) queues.set(inode, unsentBytes + unreadBytes);
  return queues;
}

/** The number of closed sockets whose unsent bytes the kernel still keeps. The end of a stream counts as one byte. */
export function countClosedSockets(read: ReadText = readText): number {
  return readSockets(read).filter(({ inode, unsentBytes }) => inode === 0 && unsentBytes > 1).length;
}

/** A container can be resized while it runs, so its limit is read again after this time. */
const MEMORY_KEPT_MS = 10_000;
const lastMemory = { bytes: 0, readAtMs: -Infinity };

/** Like `machineMemoryBytes`, which reads several files, but up to ten seconds old. */
export function recentMachineMemoryBytes(): number {
  if (performance.now() - lastMemory.readAtMs >= MEMORY_KEPT_MS) {
    lastMemory.bytes = machineMemoryBytes();
    lastMemory.readAtMs = performance.now();
  }
  return lastMemory.bytes;
}

/**
 * Returns the number of cores that the process may use, which is fractional under some CPU quotas. The quota is read
 * from the cgroup, because Node.js rounds it to whole cores.
 */
export function machineCores(read: ReadText = readText, cores = availableParallelism()): number {
  return lowest([cores, ...cgroupsOf('cpu', read).map(({ directory }) => quotaOf(directory, read))]);
}

/** A cgroup's CPU quota in cores. Without a quota, this isn't a positive number. */
function quotaOf(group: string, read: ReadText): number {
  const text =
    read(`${group}/cpu.max`) || `${read(`${group}/cpu.cfs_quota_us`)} ${read(`${group}/cpu.cfs_period_us`)}`;
  const [quota, period] = text.split(' ');
  return Number(quota) / Number(period);
}

/** The unit of /proc/stat. */
const TICKS_A_SECOND = 100;

/** Running totals, which include the work of other processes. */
export interface CpuTimes {
  /** The idle time of the cores on which the process may run. Always 0 on systems other than Linux. */
  readonly idleSeconds: number;
  /** The process's cgroups that have a quota. `usedSeconds` is NaN if the kernel doesn't count it. */
  readonly quotas: readonly {
    readonly group: string;
    readonly cores: number;
    readonly usedSeconds: number;
  }[];
}

export function readCpuTimes(read: ReadText = readText): CpuTimes {
  const allowed = /^Cpus_allowed_list:\s*(\S+)/m.exec(read('/proc/self/status'))?.[1] ?? '0-Infinity';
  const ranges = allowed.split(',').map((range) => range.split('-').map(Number));
  let idleTicks = 0;
  for (const [, core, idle, waiting] of read('/proc/stat').matchAll(/^cpu(\d+) \d+ \d+ \d+ (\d+) (\d+)/gm))
    if (ranges.some(([first = 0, last = first]) => Number(core) >= first && Number(core) <= last))
      idleTicks += Number(idle) + Number(waiting);
  const quotas = cgroupsOf('cpu', read).flatMap(({ path, directory: group }) => {
    const cores = quotaOf(group, read);
    if (!(cores > 0)) return [];
    const micros = /^usage_usec (\d+)/m.exec(read(`${group}/cpu.stat`))?.[1] ?? accountedMicros(path, read);
    return { group, cores, usedSeconds: Number(micros) / MICROSECONDS_A_SECOND };
  });
  return { idleSeconds: idleTicks / TICKS_A_SECOND, quotas };
}

/** In cgroups v1, another controller counts the CPU time, and it may have a hierarchy of its own. */
function accountedMicros(path: string, read: ReadText): number {
  const usages = cgroupsOf('cpuacct', read)
    .filter((group) => group.path === path)
    .map(({ directory }) => read(`${directory}/cpuacct.usage`));
  return Number(usages.find((text) => text !== '')) / 1000;
}

/** How many more cores the process could have used between two readings. A quota whose use is unknown leaves none. */
export function idleCoresBetween(before: CpuTimes, after: CpuTimes, seconds: number): number {
  const unused = after.quotas.map(({ group, cores, usedSeconds }) => {
    const earlier = before.quotas.find((other) => other.group === group)?.usedSeconds ?? NaN;
    return cores - (usedSeconds - earlier) / seconds || 0;
  });
  return Math.max(0, Math.min((after.idleSeconds - before.idleSeconds) / seconds, ...unused));
}

/** Running totals of a cgroup with a CPU quota. Only periods in which the cgroup had work to do are counted. */
export interface CpuThrottling {
  readonly group: string;
  readonly periods: number;
  readonly throttledPeriods: number;
}

export function readCpuThrottling(read: ReadText = readText): CpuThrottling[] {
  return cgroupsOf('cpu', read).flatMap(({ directory: group }) => {
    if (!(quotaOf(group, read) > 0)) return [];
    const text = read(`${group}/cpu.stat`);
    const periods = Number(/^nr_periods (\d+)/m.exec(text)?.[1] ?? 0);
    return { group, periods, throttledPeriods: Number(/^nr_throttled (\d+)/m.exec(text)?.[1] ?? 0) };
  });
}

/** The increases between two readings, for the cgroup that was throttled most. */
export function throttlingBetween(
  before: readonly CpuThrottling[],
  after: readonly CpuThrottling[],
): Omit<CpuThrottling, 'group'> {
  const increases = after.map(({ group, periods, throttledPeriods }) => {
    // The totals of a cgroup that has just got its quota may be from an earlier one.
    const earlier = before.find((other) => other.group === group) ?? { periods, throttledPeriods };
    return {
      periods: Math.max(0, periods - earlier.periods),
      throttledPeriods: Math.max(0, throttledPeriods - earlier.throttledPeriods),
    };
  });
  increases.sort((a, b) => b.throttledPeriods - a.throttledPeriods);
  return increases[0] ?? { periods: 0, throttledPeriods: 0 };
}

/** Returns the lowest limit. A value that isn't a positive number means no limit. */
function lowest(limits: readonly number[]): number {
  return Math.min(...limits.filter((limit) => limit > 0));
}

function readText(file: string): string {
  try {
    return readFileSync(file, 'utf8').trim();
  } catch {
    return '';
  }
}

const MICROSECONDS_A_SECOND = 1e6;
const BYTES_A_KIB = 1024;

/** Reads the process statistics that INFO shows: CPU time and memory. */
export function readProcessStats(): ProcessStats {
  const rss = process.memoryUsage.rss();
  const { userCPUTime, systemCPUTime, maxRSS } = process.resourceUsage();
  return {
    processId: process.pid,
    operatingSystem: `${type()} ${release()} ${machine()}`,
    userCpuSeconds: userCPUTime / MICROSECONDS_A_SECOND,
    systemCpuSeconds: systemCPUTime / MICROSECONDS_A_SECOND,
    residentBytes: rss,
    residentBytesMax: Math.max(rss, maxRSS * BYTES_A_KIB),
    executable: process.execPath,
    machineMemoryBytes: recentMachineMemoryBytes(),
  };
}

// Divides up the process's open file limit. Every client connection needs a file descriptor. If none is left, LevelDB
// can't create a file, and a node that can't write its log has to exit. Some descriptors are therefore reserved for
// files and peer connections, and clients share the rest (admission.ts).

/**
 * The base number of reserved descriptors. It is enough for a node without clients: the program, log, checkpoints,
 * listeners, and links to a few dozen nodes. At most half of the open file limit is ever reserved.
 */
const RESERVED_MIN = 256;
/** This fraction of the limit is reserved in addition to `RESERVED_MIN`, for clusters with many nodes. */
const RESERVED_RATIO = 1 / 16;
/** The fractions of the reserved descriptors that go to a LevelDB database's files and to HTTP connections. */
const STORE_RATIO = 1 / 2;
const HTTP_RATIO = 1 / 4;
const STORE_FILES_MAX = 1000;

export interface OpenFilesPlan {
  /** The OS limit for this process, or Infinity if it is unknown. */
  readonly limit: number;
  /** The total for RESP and gRPC client connections. */
  readonly clientsMax: number;
  readonly httpConnectionsMax: number;
  /**
   * The number of tables that each LevelDB database keeps open. LevelDB memory-maps the process's first 1,000 tables,
   * which then need no descriptor.
   */
  readonly storeFilesMax: number;
}

export function openFilesPlan(limit: number): OpenFilesPlan {
  const reserved = Math.min(limit / 2, RESERVED_MIN + limit * RESERVED_RATIO);
  return {
    limit,
    clientsMax: Math.floor(limit === Infinity ? Infinity : limit - reserved),
    httpConnectionsMax: Math.floor(Math.min(HTTP_CONNECTIONS_MAX, reserved * HTTP_RATIO)),
    storeFilesMax: Math.floor(Math.min(STORE_FILES_MAX, reserved * STORE_RATIO)),
  };
}

/** The soft limit, which Node.js raises to the hard limit when it starts. */
export function openFilesLimit(): number {
  try {
    const limit = /^Max open files\s+(\d+)/m.exec(readFileSync('/proc/self/limits', 'latin1'))?.[1];
    return limit === undefined ? Infinity : Number(limit);
  } catch {
    return Infinity; // not Linux
  }
}
