/**
 * Records which parts of a node's files would survive a power cut (docs/internals/testing.md#how-faults-are-injected).
 * The node's process stores these notes next to its data directory (chaos/preload/faulty-disk.ts), and the harness
 * applies them after kill -9.
 *
 * - `DATA.durable` holds each file's length at its last completed fsync. Each file has a fixed-size line that is
 *   updated with a single write, so a kill never leaves a partial line.
 * - `DATA.undo/` holds a numbered file for each in-place write that isn't durable yet: "OFFSET PATH\n", followed by the
 *   old bytes. The note is written before the write itself, so applying a note that a kill truncated changes nothing.
 */
import {
  closeSync,
  existsSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  unlinkSync,
  writeFileSync,
  writeSync,
} from 'node:fs';

import { assert } from '../../src/foundation/base/index.js';

const LINE_BYTES = 512;
const STORE_DIRECTORY = /^(state|entries-\d+)$/;
const STORE_LOG = /^\d+\.log$/;
/** After this time, the operating system is assumed to have written a page to disk even without an fsync. */
const WRITE_BACK_MS = 1_000;

export function notesPath(data: string): string {
  return `${data}.durable`;
}

function undoPath(data: string): string {
  return `${data}.undo`;
}

/**
 * The matching paths in a directory, sorted by their leading numbers. A running node may remove the directory at any
 * time.
 */
export function pathsIn(directory: string, pattern: RegExp): string[] {
  try {
    const names = readdirSync(directory).filter((name) => pattern.test(name));
    return names
      .sort((a, b) => parseInt(a, 10) - parseInt(b, 10) || (a < b ? -1 : 1))
      .map((name) => `${directory}/${name}`);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return [];
    throw error;
  }
}

/** The LevelDB databases of a node's log: those with entries (`entries-NNNNNN`) and the one with its state. */
export function storeDirectories(data: string): string[] {
  return pathsIn(`${data}/log`, STORE_DIRECTORY);
}

/** The write-ahead log files of one LevelDB database, oldest first. */
export function logsOfStore(directory: string): string[] {
  return pathsIn(directory, STORE_LOG);
}

export function storeLogs(data: string): string[] {
  return storeDirectories(data).flatMap(logsOfStore);
}

export function sizeOf(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
}

export class DurableNotes {
  private readonly lines = new Map<string, { readonly number: number; bytes: number }>();
  /** Unused lines, which belonged to deleted files. */
  private readonly free: number[] = [];
  private readonly file: number;
  /** The in-place writes that aren't durable yet, oldest first. */
  private readonly overwrites = new Map<number, { readonly path: string; readonly atMs: number }>();
  /** The number of the newest in-place write. */
  lastOverwrite = 0;

  /** Called at process start. Everything that already exists counts as durable. */
  constructor(private readonly data: string) {
    rmSync(undoPath(data), { recursive: true, force: true });
    mkdirSync(undoPath(data));
    this.file = openSync(notesPath(data), 'w');
    for (const log of storeLogs(data)) this.note(log, statSync(log).size);
  }

  note(path: string, bytes: number): void {
    let line = this.lines.get(path);
    if (line === undefined) {
      line = { number: this.free.pop() ?? this.lines.size, bytes };
      this.lines.set(path, line);
    }
    line.bytes = bytes;
    this.write(line.number, `${bytes} ${path}`);
  }

  /** Must be called before `old` is overwritten. */
  noteOverwrite(path: string, offset: number, old: Uint8Array): void {
    const nowMs = performance.now();
    for (const [number, { atMs }] of this.overwrites) {
      if (nowMs - atMs < WRITE_BACK_MS) break;
      this.dropOverwrite(number);
    }
    this.overwrites.set(++this.lastOverwrite, { path, atMs: nowMs });
    const note = Buffer.concat([Buffer.from(`${offset} ${path}\n`), old]);
    writeFileSync(`${undoPath(this.data)}/${this.lastOverwrite}`, note);
  }

  /** Marks the file's in-place writes up to number `last` as durable. */
  settleOverwrites(path: string, last: number): void {
    for (const [number, each] of this.overwrites)
      if (number <= last && each.path === path) this.dropOverwrite(number);
  }

  rename(from: string, to: string): void {
    const line = this.lines.get(from);
    this.forget(to);
    if (line === undefined) return;
    this.forget(from);
    this.note(to, line.bytes);
  }

  forget(path: string): void {
    this.settleOverwrites(path, Infinity);
    const line = this.lines.get(path);
    if (line === undefined) return;
    this.lines.delete(path);
    this.free.push(line.number);
    this.write(line.number, '');
  }

  close(): void {
    closeSync(this.file);
  }

  private dropOverwrite(number: number): void {
    this.overwrites.delete(number);
    unlinkSync(`${undoPath(this.data)}/${number}`);
  }

  private write(line: number, text: string): void {
    assert(text.length < LINE_BYTES, `the path is too long for a note: ${text}`);
    writeSync(this.file, text.padEnd(LINE_BYTES - 1) + '\n', line * LINE_BYTES);
  }
}

/**
 * Simulates a power cut after the process was killed. Each file keeps what was fsynced. For each write that wasn't,
 * `tear` decides how many of its bytes survive, from none to all. Returns how many bytes each file lost.
 */
export function cutPower(data: string, tear: (bytes: number) => number): Map<string, number> {
  const lost = new Map<string, number>();
  for (const [path, bytes] of [...undoOverwrites(data, tear), ...cutAppends(data, tear)])
    if (bytes > 0) lost.set(path, (lost.get(path) ?? 0) + bytes);
  return lost;
}

type Loss = readonly [path: string, bytes: number];

/**
 * Reverts the in-place writes that aren't durable. `tear` is called for each write separately, so a later write may
 * survive even though an earlier write is lost.
 */
function* undoOverwrites(data: string, tear: (bytes: number) => number): Generator<Loss> {
  for (const notePath of pathsIn(undoPath(data), /^\d+$/).reverse()) {
    const note = readFileSync(notePath);
    const start = note.indexOf('\n') + 1;
    const [, offset, path] = /^(\d+) (.*)\n$/.exec(note.toString('utf8', 0, start)) ?? [];
    if (path === undefined || !existsSync(path)) continue;
    const kept = tear(note.length - start);
    const old = note.subarray(start + kept);
    const file = openSync(path, 'r+');
    writeSync(file, old, 0, old.length, Number(offset) + kept);
    closeSync(file);
    yield [path, old.length];
  }
}

/** Truncates the appended data that isn't durable. A LevelDB log without a note was never fsynced. */
function* cutAppends(data: string, tear: (bytes: number) => number): Generator<Loss> {
  const durable = new Map(storeLogs(data).map((log) => [log, 0]));
  for (const line of readFileSync(notesPath(data), 'utf8').split('\n')) {
    const [, bytes, path] = /^(\d+) (.*?) *$/.exec(line) ?? [];
    if (path !== undefined) durable.set(path, Number(bytes));
  }
  for (const [path, bytes] of durable) {
    const unsynced = sizeOf(path) - bytes;
    if (unsynced <= 0) continue;
    const kept = tear(unsynced);
    truncateSync(path, bytes + kept);
    yield [path, unsynced - kept];
  }
}
