/**
 * Rewrites the engine, as WebAssembly text from standard input, so that every iteration of every loop lowers the exported
 * counter `iterationsLeft`, and traps at 0. Steps are charged by hand, which misses loops; this bound misses none, also
 * in the C library.
 */
import { text } from 'node:stream/consumers';

const COUNT = `
(global.set $left (i32.sub (global.get $left) (i32.const 1)))
(if (i32.eqz (global.get $left)) (then unreachable))`;
/** It comes last, so the other globals keep their numbers. */
const COUNTER = '(global $left (export "iterationsLeft") (mut i32) (i32.const 0x7fffffff))';

const counted = (await text(process.stdin)).replace(/^ +loop\b.*$/gmu, (line) => line + COUNT);
console.log(`${counted.trimEnd().slice(0, -1)}\n${COUNTER})`);
