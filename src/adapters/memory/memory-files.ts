/** Files in the memory of the process, for `--storage memory`. A file is a list of pages, so that it grows without being copied. */
import { posix } from 'node:path';

import type { Done, Files, OpenFile } from '../../ports/index.js';

const PAGE_BYTES = 16 * 1024;
/** There is no disk that could be full. The tables' limit bounds what is written here. */
const SPACE_BYTES = 2 ** 50;

export class MemoryFiles implements Files {
  private readonly files = new Map<string, MemoryFile>();
  /** The names in each folder. */
  private readonly folders = new Map<string, Set<string>>();

  open(...[path, mode, done]: Parameters<Files['open']>): void {
    const known = mode === 'read' || mode === 'update' ? this.files.get(posix.normalize(path)) : undefined;
    const file = known ?? new MemoryFile();
    if (known !== undefined || (mode !== 'read' && this.link(path, file))) setImmediate(done, null, file);
    else setImmediate(done, missing(path), null);
  }

  readAll(path: string, done: (error: Error | null, bytes: Uint8Array | null) => void): void {
    const file = this.files.get(posix.normalize(path));
    if (file === undefined) setImmediate(done, null, null);
    else file.read(0, new Uint8Array(file.length), done);
  }

  list(folder: string, done: (error: Error | null, names: string[]) => void): void {
    setImmediate(done, null, [...(this.folders.get(posix.join(folder, '.')) ?? [])].sort());
  }

  makeFolder(folder: string, done: Done): void {
    this.namesIn(posix.join(folder, '.'));
    setImmediate(done, null);
  }

  rename(from: string, to: string, done: Done): void {
    const file = this.files.get(posix.normalize(from));
    if (file === undefined || !this.link(to, file)) return void setImmediate(done, missing(from));
    this.remove(from, done);
  }

  remove(path: string, done: Done): void {
    const normal = posix.normalize(path);
    if (this.files.delete(normal)) this.folders.get(posix.dirname(normal))?.delete(posix.basename(normal));
    setImmediate(done, null);
  }

  syncFolder(_folder: string, done: Done): void {
    setImmediate(done, null);
  }

  space(_path: string, done: (error: Error | null, freeBytes: number, totalBytes: number) => void): void {
    setImmediate(done, null, SPACE_BYTES, SPACE_BYTES);
  }

  /** Makes the folder and its parents if they are not there. */
  private namesIn(folder: string): Set<string> {
    let names = this.folders.get(folder);
    if (names === undefined) {
      this.folders.set(folder, (names = new Set()));
      const parent = posix.dirname(folder);
      if (parent !== folder) this.namesIn(parent).add(posix.basename(folder));
    }
    return names;
  }

  /** Returns false when there is no such folder. */
  private link(path: string, file: MemoryFile): boolean {
    const normal = posix.normalize(path);
    const names = this.folders.get(posix.dirname(normal))?.add(posix.basename(normal));
    if (names !== undefined) this.files.set(normal, file);
    return names !== undefined;
  }
}

class MemoryFile implements OpenFile {
  length = 0;
  private readonly pages: Uint8Array[] = [];

  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void {
    const bytes = into.subarray(0, Math.max(0, this.length - offset));
    this.forEachPart(offset, bytes.length, (part, at) => bytes.set(part, at));
    setImmediate(done, null, bytes);
  }

  write(offset: number, bytes: Uint8Array, done: Done): void {
    this.length = Math.max(this.length, offset + bytes.length);
    while (this.pages.length * PAGE_BYTES < this.length) this.pages.push(new Uint8Array(PAGE_BYTES));
    this.forEachPart(offset, bytes.length, (part, at) => part.set(bytes.subarray(at, at + part.length)));
    setImmediate(done, null);
  }

  sync(done: Done): void {
    setImmediate(done, null);
  }

  size(done: (error: Error | null, bytes: number) => void): void {
    setImmediate(done, null, this.length);
  }

  close(done: Done): void {
    setImmediate(done, null);
  }

  /** Visits the parts of pages that make up a range. `at`: where the part begins within the range. */
  private forEachPart(offset: number, length: number, visit: (part: Uint8Array, at: number) => void): void {
    for (let at = 0; at < length;) {
      const page = this.pages[Math.floor((offset + at) / PAGE_BYTES)] as Uint8Array;
      const start = (offset + at) % PAGE_BYTES;
      const part = page.subarray(start, start + length - at);
      visit(part, at);
      at += part.length;
    }
  }
}

function missing(path: string): Error {
  return Object.assign(new Error(`ENOENT: no such file or folder: ${path}`), { code: 'ENOENT' });
}
