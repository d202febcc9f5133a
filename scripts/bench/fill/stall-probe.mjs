/**
 * Loaded into a node with `--import`. It records how much CPU time the event loop uses between two firings of a 1 ms
 * timer, which can be late by one loop iteration. Unlike the node's own delay metric, this excludes time spent waiting
 * for a core. Each line of the file `stalls-PID` in the working directory has a stall's timestamp and duration, both in
 * milliseconds.
 */
import { openSync, readSync, writeSync } from 'node:fs';

const RECORDED_MS_MIN = 2;

const output = openSync(`stalls-${process.pid}`, 'w');
const schedstat = openSync('/proc/thread-self/schedstat', 'r');
const text = Buffer.alloc(128);

function threadCpuMs() {
  process.cpuUsage(); // makes the kernel update the counter, which otherwise changes only once per tick
  const length = readSync(schedstat, text, 0, text.length, 0);
  return Number.parseInt(text.toString('latin1', 0, length), 10) / 1e6;
}

let lastMs = threadCpuMs();
setInterval(() => {
  const nowMs = threadCpuMs();
  if (nowMs - lastMs >= RECORDED_MS_MIN) writeSync(output, `${Date.now()} ${nowMs - lastMs}\n`);
  lastMs = nowMs;
}, 1).unref();
