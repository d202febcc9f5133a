/**
 * Loaded into a node with `--import`. Between two SIGUSR2 signals, it measures the main thread's CPU time in each event
 * loop iteration, and the garbage collections. Then it writes its totals to `tail-PID` in the working directory.
 */
import { openSync, readSync, renameSync, writeFileSync } from 'node:fs';
import v8 from 'node:v8';

const LONG_MS = 1;

const schedstat = openSync('/proc/thread-self/schedstat', 'r');
const text = Buffer.alloc(128);

function threadCpuMs() {
  process.cpuUsage(); // makes the kernel update the counter, which otherwise changes only once per tick
  readSync(schedstat, text, 0, text.length, 0);
  let nanoseconds = 0;
  for (let at = 0; text[at] !== 32; at++) nanoseconds = 10 * nanoseconds + text[at] - 48;
  return nanoseconds / 1e6;
}

const usedBytes = (heap, space) =>
  heap.heapSpaceStatistics.find(({ spaceName }) => spaceName === space).spaceUsedSize;

process.once('SIGUSR2', () => {
  const totals = {
    mainMs: 0,
    long: 0,
    longMs: 0,
    young: 0,
    youngMs: 0,
    full: 0,
    allocated: 0,
    survived: 0,
    promoted: 0,
  };
  const profiler = new v8.GCProfiler();
  profiler.start();
  let lastMs = threadCpuMs();
  // An unreferenced immediate runs in every iteration, but doesn't cause one.
  const onIteration = () => {
    const tookMs = threadCpuMs() - lastMs;
    lastMs += tookMs;
    totals.mainMs += tookMs;
    if (tookMs >= LONG_MS) {
      totals.long++;
      totals.longMs += tookMs;
    }
    setImmediate(onIteration).unref();
  };
  onIteration();
  process.once('SIGUSR2', () => {
    const pausesMs = [];
    let leftBytes = 0;
    for (const { gcType, cost, beforeGC, afterGC } of profiler.stop().statistics) {
      totals.allocated += usedBytes(beforeGC, 'new_space') - leftBytes;
      leftBytes = usedBytes(afterGC, 'new_space');
      if (gcType === 'MarkSweepCompact') totals.full++;
      if (gcType !== 'Scavenge') continue;
      totals.young = pausesMs.push(cost / 1000);
      totals.survived += leftBytes;
      totals.promoted += Math.max(0, usedBytes(afterGC, 'old_space') - usedBytes(beforeGC, 'old_space'));
    }
    // V8 reports elapsed time, so the median leaves out the collections that were preempted.
    totals.youngMs = pausesMs.length * (pausesMs.sort((a, b) => a - b)[pausesMs.length >> 1] ?? 0);
    writeFileSync(`tail-${process.pid}.tmp`, JSON.stringify(totals));
    renameSync(`tail-${process.pid}.tmp`, `tail-${process.pid}`);
  });
});
