/** Reads what INFO shows of the process: processor time and memory. */
import { machine, release, type } from 'node:os';
import type { ProcessFigures } from '../../ports/index.js';
import { machineMemoryBytes } from './machine-limits.js';

const MICROSECONDS_A_SECOND = 1e6;
const BYTES_A_KIB = 1024;

export function readProcessFigures(): ProcessFigures {
  const { rss, heapUsed, external } = process.memoryUsage();
  const { userCPUTime, systemCPUTime, maxRSS } = process.resourceUsage();
  return {
    processId: process.pid,
    operatingSystem: `${type()} ${release()} ${machine()}`,
    userCpuSeconds: userCPUTime / MICROSECONDS_A_SECOND,
    systemCpuSeconds: systemCPUTime / MICROSECONDS_A_SECOND,
    residentBytes: rss,
    residentBytesMax: Math.max(rss, maxRSS * BYTES_A_KIB),
    allocatedBytes: heapUsed + external,
    machineMemoryBytes: machineMemoryBytes(),
  };
}
