/**
 * What of a node's files would outlive a power cut (docs/decisions/0020-hurting-a-shipped-server.md): a file of the harness
 * beside the data directory has for each file that the node wrote in this life its length at the last fsync that returned.
 * The node's process keeps it (chaos/preload/ailing-disk.ts); after kill -9 the harness cuts the files back by it.
 *
 * One line of fixed size per file, written in place: a single write each, so that no kill leaves half of one, and the
 * notes stay small however long the node runs.
 */
import {
  closeSync,
  existsSync,
  openSync,
  readdirSync,
  readFileSync,
  statSync,
  truncateSync,
  writeSync,
} from 'node:fs';

import { assert } from '../../src/base/index.js';

const LINE_BYTES = 512;
const STORE_LOG = /^\d+\.log$/;

export function notesPath(data: string): string {
  return `${data}.durable`;
}

/** LevelDB's own logs in a node's store, oldest first. */
export function storeLogs(data: string): string[] {
  const folder = `${data}/log`;
  if (!existsSync(folder)) return [];
  const names = readdirSync(folder).filter((name) => STORE_LOG.test(name));
  return names.sort((a, b) => parseInt(a, 10) - parseInt(b, 10)).map((name) => `${folder}/${name}`);
}

export class DurableNotes {
  private readonly lines = new Map<string, { readonly number: number; bytes: number }>();
  /** Lines of files that are gone. */
  private readonly free: number[] = [];
  private readonly file: number;

  /** A life begins: what is there by now counts as durable. */
  constructor(data: string) {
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

  rename(from: string, to: string): void {
    const line = this.lines.get(from);
    this.forget(to);
    if (line === undefined) return;
    this.forget(from);
    this.note(to, line.bytes);
  }

  forget(path: string): void {
    const line = this.lines.get(path);
    if (line === undefined) return;
    this.lines.delete(path);
    this.free.push(line.number);
    this.write(line.number, '');
  }

  close(): void {
    closeSync(this.file);
  }

  private write(line: number, text: string): void {
    assert(text.length < LINE_BYTES, `a path too long for a note: ${text}`);
    writeSync(this.file, text.padEnd(LINE_BYTES - 1) + '\n', line * LINE_BYTES);
  }
}

export interface CutFile {
  readonly path: string;
  readonly fromBytes: number;
  readonly toBytes: number;
}

/**
 * The power goes, after the process was killed: each file keeps what was fsynced, and of the rest as much as `tear` says
 * (0 to all of it). A log of the store without a note was never fsynced.
 */
export function cutPower(data: string, tear: (bytes: number) => number): CutFile[] {
  const durable = new Map(storeLogs(data).map((log) => [log, 0]));
  for (const line of readFileSync(notesPath(data), 'utf8').split('\n')) {
    const [, bytes, path] = /^(\d+) (.*?) *$/.exec(line) ?? [];
    if (path !== undefined) durable.set(path, Number(bytes));
  }
  const cuts: CutFile[] = [];
  for (const [path, bytes] of durable) {
    const fromBytes = statSync(path, { throwIfNoEntry: false })?.size ?? 0;
    if (fromBytes <= bytes) continue;
    const toBytes = bytes + tear(fromBytes - bytes);
    truncateSync(path, toBytes);
    cuts.push({ path, fromBytes, toBytes });
  }
  return cuts;
}
