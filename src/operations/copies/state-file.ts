/** Where a follower keeps its position between runs. */
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import type { DatabaseChoice } from './target.js';

const STATE_FILE_VERSION = 1;

/**
 * The file in which a follower saves its position. It is only an optimization: if the file is missing, is corrupt or
 * belongs to another writer or database, the follower copies everything again.
 *
 *   { "version": 1, "writer": token from the target's readOnly setting, "position": defined by the source, or null,
 *     "choice": { "from": database, "to": database }, only if one database is copied }
 */
export class StateFile {
  private hasWarned = false;

  /** If `file` is null, nothing is saved. */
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
      return state['version'] === STATE_FILE_VERSION && state['writer'] === writer && isSameCopy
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
        `${JSON.stringify({ version: STATE_FILE_VERSION, writer, position, choice: this.choice ?? undefined })}\n`,
      );
      renameSync(`${this.file}.${process.pid}`, this.file);
    } catch (error) {
      if (!this.hasWarned)
        this.warn(`the position can't be saved, so a restart will copy everything again: ${String(error)}`);
      this.hasWarned = true;
    }
  }

  remove(): void {
    if (this.file !== null && existsSync(this.file)) rmSync(this.file);
  }
}
