/** Keeps V8's optimizing compiler from starving the nodes of a chaos run (docs/decisions/0020-fault-injection.md). */
import v8 from 'node:v8';

/** Makes V8 wait about ten times as long as usual before it optimizes a function. */
export function optimizeOnlyHotFunctions(): void {
  // Node.js 20 counts the bytes of bytecode that have run, and later versions count calls.
  const countsBytes = parseInt(process.versions.v8, 10) < 12;
  v8.setFlagsFromString(countsBytes ? '--interrupt-budget=675840' : '--invocation-count-for-turbofan=30000');
}
