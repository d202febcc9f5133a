/** Time and randomness in concurrent scripts, on complete nodes (mutants/script-arena.ts). */
import { test } from 'vitest';
import { runScriptArena } from '../mutants/script-arena.js';

test('concurrent and pipelined scripts get their own time and random numbers, also from a new leader', () =>
  runScriptArena(1));
