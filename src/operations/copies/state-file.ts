/**
 * The file in which a follower keeps its position. It only saves work: without it, or with one that is damaged or of another writer or database,
 * the follower copies everything anew.
 *
 *   { "version": 1, "writer": token in the target's setting readOnly, "position": as the source defines it, or null,
 *     "choice": { "from": database, "to": database }, only if one database is copied }
 */
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import type { DatabaseChoice } from './target.js';

const VERSION = 1;

export class StateFile {
  private hasWarned = false;

  /** `file` null: nothing is kept. */
  constructor(
    readonly file: string | null,
    private readonly warn: (line: string) => void,
    private readonly choice: DatabaseChoice | null = null,
  ) {}

  /** The position that this writer has stored; null if there is none. */
  positionOf(writer: number): unknown {
    try {
      const state = JSON.parse(readFileSync(this.file ?? '', 'utf8')) as Record<string, unknown>;
      const isSameCopy = JSON.stringify(state['choice'] ?? null) === JSON.stringify(this.choice);
      return state['version'] === VERSION && state['writer'] === writer && isSameCopy
        ? state['position']
        : null;
    } catch {
      return null;
    }
  }

  store(writer: number, position: unknown): void {
    if (this.file === null) return;
    try {
      mkdirSync(path.dirname(this.file), { recursive: true });
      writeFileSync(
        `${this.file}.${process.pid}`,
        `${JSON.stringify({ version: VERSION, writer, position, choice: this.choice ?? undefined })}\n`,
      );
      renameSync(`${this.file}.${process.pid}`, this.file);
    } catch (error) {
      if (!this.hasWarned)
        this.warn(`the position can't be kept, so a new start will copy everything: ${String(error)}`);
      this.hasWarned = true;
    }
  }

  remove(): void {
    if (this.file !== null && existsSync(this.file)) rmSync(this.file);
  }
}
