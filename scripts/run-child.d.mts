/** The types of run-child.mjs. */
import type { SpawnOptions } from 'node:child_process';

export const SKIPPED_EXIT_CODE: number;
export function runChild(command: string, args: readonly string[], options?: SpawnOptions): Promise<number>;
