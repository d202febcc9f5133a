/**
 * A simulated file system's contents, and what survives a crash. File contents and names each have a version that
 * processes see and a durable version. A power loss keeps any subset of each unsynced write's sectors, and may leave
 * garbage in the other sectors, even in bytes that the write didn't cover. Each unsynced name change is either kept or
 * dropped.
 */
import type { Prng } from '../../../src/foundation/base/index.js';

class Content {
  private buffer = new Uint8Array(64);
  length = 0;

  write(offset: number, bytes: Uint8Array): void {
    const end = offset + bytes.length;
    if (end > this.buffer.length) {
      const grown = new Uint8Array(Math.max(end, this.buffer.length * 2));
      grown.set(this.buffer);
      this.buffer = grown;
    }
    this.buffer.set(bytes, offset);
    this.length = Math.max(this.length, end);
  }

  read(offset: number, length: number): Uint8Array {
    return this.buffer.slice(Math.min(offset, this.length), Math.min(offset + length, this.length));
  }

  flip(at: number, bit: number): void {
    this.buffer[at] = (this.buffer[at] as number) ^ (1 << bit);
  }

  copy(): Content {
    const copy = new Content();
    copy.buffer = this.buffer.slice();
    copy.length = this.length;
    return copy;
  }
}

export class Inode {
  seen = new Content();
  private durable = new Content();
  private unsynced: { offset: number; bytes: Uint8Array }[] = [];

  constructor(readonly isDirectory: boolean) {}

  copy(): Inode {
    const copy = new Inode(this.isDirectory);
    copy.seen = this.seen.copy();
    copy.durable = this.seen.copy();
    return copy;
  }

  write(offset: number, bytes: Uint8Array): void {
    this.seen.write(offset, bytes);
    this.unsynced.push({ offset, bytes });
  }

  sync(): void {
    for (const { offset, bytes } of this.unsynced) this.durable.write(offset, bytes);
    this.unsynced = [];
  }

  /**
   * `O_DSYNC` makes one write durable. It doesn't sync earlier writes, although it replaces the bytes that it overlaps.
   */
  writeDurably(offset: number, bytes: Uint8Array): void {
    this.overwrite(offset, bytes);
    if (this.unsynced.length === 0) return;
    const end = offset + bytes.length;
    this.unsynced = this.unsynced
      .flatMap((earlier) => [
        { offset: earlier.offset, bytes: earlier.bytes.subarray(0, Math.max(0, offset - earlier.offset)) },
        {
          offset: Math.max(end, earlier.offset),
          bytes: earlier.bytes.subarray(Math.max(0, end - earlier.offset)),
        },
      ])
      .filter((rest) => rest.bytes.length > 0);
  }

  /** Changes durable bytes, as if the disk had written the wrong data. */
  overwrite(offset: number, bytes: Uint8Array): void {
    this.seen.write(offset, bytes);
    this.durable.write(offset, bytes);
  }

  losePower(prng: Prng, sectorBytes: number): void {
    for (const { offset, bytes } of this.unsynced) {
      const fate = prng.pick(['lost', 'kept', 'torn'] as const);
      if (fate === 'kept') this.durable.write(offset, bytes);
      if (fate === 'torn') this.tear(offset, bytes, prng, sectorBytes);
    }
    this.unsynced = [];
    this.seen = this.durable.copy();
  }

  private tear(offset: number, bytes: Uint8Array, prng: Prng, sectorBytes: number): void {
    const end = offset + bytes.length;
    for (let sector = offset - (offset % sectorBytes); sector < end; sector += sectorBytes) {
      const from = Math.max(sector, offset);
      const part = bytes.subarray(from - offset, sector + sectorBytes - offset);
      const fate = prng.pick(['lost', 'lost', 'kept', 'kept', 'cut', 'garbage'] as const);
      if (fate === 'kept') this.durable.write(from, part);
      if (fate === 'cut') this.durable.write(from, part.subarray(0, prng.below(part.length + 1)));
      if (fate !== 'garbage') continue;
      const length = Math.min(sectorBytes, Math.max(end, this.durable.length) - sector);
      const seed = prng.u32();
      this.durable.write(
        sector,
        new Uint8Array(length).map((_, i) => Math.imul(seed + i, 0x9e3779b1) >>> 24),
      );
    }
  }

  /** Simulates bit rot, in both the cache and the durable copy. */
  flip(at: number, bit: number): void {
    this.seen.flip(at, bit);
    if (at < this.durable.length) this.durable.flip(at, bit);
  }
}

interface NameChange {
  readonly directory: string;
  readonly removed: string | null;
  readonly set: string | null;
  readonly inode: Inode | null;
}

export function directoryOf(path: string): string {
  const slash = path.lastIndexOf('/');
  return slash <= 0 ? '/' : path.slice(0, slash);
}

export class FileTree {
  private names = new Map<string, Inode>();
  private durableNames = new Map<string, Inode>();
  private changes: NameChange[] = [];

  /** Copies all files to another disk, where they are durable. */
  copyTo(other: FileTree): void {
    for (const [path, inode] of this.names) {
      const copy = inode.copy();
      other.names.set(path, copy);
      other.durableNames.set(path, copy);
    }
  }

  get(path: string): Inode | null {
    return this.names.get(path) ?? null;
  }

  hasDirectory(directory: string): boolean {
    return directory === '/' || directory === '.' || this.names.get(directory)?.isDirectory === true;
  }

  create(path: string): Inode {
    const inode = new Inode(false);
    this.change({ directory: directoryOf(path), removed: null, set: path, inode });
    return inode;
  }

  makeDirectory(directory: string): void {
    if (this.hasDirectory(directory)) return;
    const parent = directoryOf(directory);
    this.makeDirectory(parent);
    this.change({ directory: parent, removed: null, set: directory, inode: new Inode(true) });
  }

  rename(from: string, to: string): void {
    const inode = this.get(from);
    if (inode) this.change({ directory: directoryOf(to), removed: from, set: to, inode });
  }

  remove(path: string): void {
    if (this.names.has(path))
      this.change({ directory: directoryOf(path), removed: path, set: null, inode: null });
  }

  /** Durably removes all files and directories. */
  removeAll(): void {
    this.names.clear();
    this.durableNames.clear();
    this.changes = [];
  }

  list(directory: string): string[] {
    const names: string[] = [];
    for (const path of this.names.keys()) if (directoryOf(path) === directory) names.push(path);
    return names.map((path) => path.slice(path.lastIndexOf('/') + 1)).sort();
  }

  /** Returns the paths of all files in this directory and its subdirectories. */
  filesBelow(directory: string): string[] {
    const paths: string[] = [];
    for (const [path, inode] of this.names) {
      if (!inode.isDirectory && path.startsWith(`${directory}/`)) paths.push(path);
    }
    return paths.sort();
  }

  syncDirectory(directory: string): void {
    this.changes = this.changes.filter((change) => {
      if (change.directory !== directory) return true;
      play(this.durableNames, change);
      return false;
    });
  }

  losePower(prng: Prng, sectorBytes: number): void {
    for (const change of this.changes) if (prng.chance(0.5)) play(this.durableNames, change);
    this.changes = [];
    // A file is unreachable if its directory's own name didn't survive.
    for (const path of [...this.durableNames.keys()].sort()) {
      const directory = directoryOf(path);
      if (directory !== '/' && directory !== '.' && !this.durableNames.has(directory))
        this.durableNames.delete(path);
    }
    this.names = new Map(this.durableNames);
    for (const inode of new Set(this.names.values())) inode.losePower(prng, sectorBytes);
  }

  private change(change: NameChange): void {
    play(this.names, change);
    this.changes.push(change);
  }
}

function play(names: Map<string, Inode>, change: NameChange): void {
  if (change.removed !== null) names.delete(change.removed);
  if (change.set !== null && change.inode) names.set(change.set, change.inode);
}
