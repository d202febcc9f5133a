/**
 * One node's disk, with ordered stores and files that outlive the node's process. One Prng determines the latencies and
 * what a crash loses. Every completion is a loop event, and is recorded in the loop's trace.
 *
 * Each life (one run of a node) is an owner in the loop, and `openStore(owner)` and `files(owner)` return its ports. To
 * end a life, call `loop.kill(owner)` and then `crash()` (power loss) or `processCrash()` (kill -9). Each operation in
 * flight is then randomly applied or dropped, and never completes.
 */
import { assert, type Prng } from '../../../src/foundation/base/index.js';
import type {
  Done,
  Files,
  LogSizes,
  OpenFile,
  OpenOrderedStore,
  OrderedStore,
  StoreBatch,
  StoreRange,
  StoreRecord,
} from '../../../src/foundation/ports/index.js';
import { FileTree, directoryOf, type Inode } from './disk-files.js';
import { SimBatch, StoreImage } from './disk-store.js';
import type { Owner, SimLoop } from './loop.js';

export interface SimDiskOptions {
  /** The name used in the trace. */
  readonly name?: string;
  /** Bounds of the time for a read, an unsynced write, and an fsync, in milliseconds. */
  readonly readMs?: readonly [number, number];
  readonly writeMs?: readonly [number, number];
  readonly syncMs?: readonly [number, number];
  /** The unit that a power loss tears. */
  readonly sectorBytes?: number;
  readonly freeBytes?: number;
  readonly totalBytes?: number;
}

export type DiskFault = 'ENOSPC' | 'EIO';
export type DiskTarget = 'store' | 'file' | 'sync';
/** A write that the disk acknowledges, but drops or puts in the wrong place. */
export type FalseWrite = 'lost' | 'misdirected';
/** `file` covers only checkpoints, and `journal` applies only while `log.sync` is on. */
export type FalseWriteTarget = 'store' | 'file' | 'journal';

interface InFlight {
  readonly owner: Owner;
  readonly what: string;
  /** Applies the operation to the disk. `completed` is false if a crash interrupted it. */
  readonly effect: ((completed: boolean) => void) | null;
  cancel: () => void;
}

/** Small, so that every run drains its journal, closes generations and relocates runs. */
export const SIM_LOG_SIZES: LogSizes = {
  journalBytes: 128 * 1024,
  sectorBytes: 512,
  generationBytes: 32 * 1024,
};

const GIB = 1024 ** 3;

export class SimDisk {
  /** Multiplies every latency. An fsync uses `slowSyncFactor` instead if that is larger. */
  slowFactor = 1;
  slowSyncFactor = 1;
  /** Free space, or null for unlimited. */
  roomBytes: number | null = null;
  freeBytes: number;
  totalBytes: number;
  /** Statistics for reports. */
  storeWrites = 0;
  syncs = 0;
  crashes = 0;
  /** The number of machine boots. Each has a different boot id. */
  boots = 1;
  /** Called with an operation's trace line when the operation begins. */
  onSubmit: ((what: string) => void) | null = null;
  /** If this returns true, the operation doesn't begin until `resume` is called. */
  hold: ((what: string, resume: () => void) => boolean) | null = null;
  private readonly options: Required<SimDiskOptions>;
  private readonly tree = new FileTree();
  private readonly stores = new Map<string, StoreImage>();
  private readonly inFlight = new Set<InFlight>();
  private readonly faults: { target: DiskTarget; code: DiskFault; left: number }[] = [];
  private readonly deadLives = new Set<Owner>();
  private readonly falseWrites: { target: FalseWriteTarget; kind: FalseWrite }[] = [];

  constructor(
    private readonly loop: SimLoop,
    private readonly prng: Prng,
    options: SimDiskOptions = {},
  ) {
    this.options = {
      name: 'disk',
      readMs: [0.02, 0.2],
      writeMs: [0.02, 0.1],
      syncMs: [0.1, 1],
      sectorBytes: SIM_LOG_SIZES.sectorBytes,
      freeBytes: 100 * GIB,
      totalBytes: 200 * GIB,
      ...options,
    };
    this.freeBytes = this.options.freeBytes;
    this.totalBytes = this.options.totalBytes;
  }

  get name(): string {
    return this.options.name;
  }

  get sectorBytes(): number {
    return this.options.sectorBytes;
  }

  openStore(owner: Owner): OpenOrderedStore {
    return (path, done) => {
      this.submit(owner, `open ${path}`, 'readMs', null, () => {
        const image = this.image(path);
        if (image.lockedBy !== 0 && !this.isOver(image.lockedBy)) {
          return done(coded('LOCKED', `${path} is open in another process`), null);
        }
        this.tree.makeDirectory(path);
        image.lockedBy = owner;
        image.open();
        done(null, new SimStore(this, owner, path, image));
      });
    };
  }

  files(owner: Owner): Files {
    return new SimFiles(this, owner, this.tree);
  }

  /** Copies to an empty disk like `cp -r` or a volume snapshot. A process may be using this disk. */
  copyTo(other: SimDisk): void {
    this.tree.copyTo(other.tree);
    for (const [path, image] of this.stores) other.stores.set(path, image.copy());
  }

  /** Simulates `kill -9`. The operating system keeps the writes that it has already received. */
  processCrash(): void {
    this.crashes++;
    for (const operation of this.inFlight) {
      operation.cancel();
      if (this.prng.chance(0.5)) operation.effect?.(false);
      this.deadLives.add(operation.owner);
    }
    this.inFlight.clear();
    for (const image of this.stores.values()) {
      if (image.lockedBy !== 0) this.deadLives.add(image.lockedBy);
      image.lockedBy = 0;
    }
  }

  /** Simulates a power loss. Unsynced data is randomly lost, torn or kept. */
  crash(): void {
    this.processCrash();
    this.boots++;
    for (const image of this.stores.values()) image.losePower(this.prng);
    this.tree.losePower(this.prng, this.sectorBytes);
    for (const path of this.stores.keys()) if (!this.tree.hasDirectory(path)) this.stores.delete(path);
  }

  // --- Faults -----------------------------------------------------------------------------------------------------

  /** The next `count` operations on the target fail. */
  failNext(target: DiskTarget, code: DiskFault, count = 1): void {
    this.faults.push({ target, code, left: count });
  }

  /** The next write to the target is acknowledged, but is lost or written to the wrong place. */
  falsifyNext(target: FalseWriteTarget, kind: FalseWrite): void {
    this.falseWrites.push({ target, kind });
  }

  /** Returns the files in a directory and its subdirectories. */
  filesBelow(directory: string): string[] {
    return this.tree.filesBelow(directory);
  }

  /** Returns a copy of a file's content as processes see it, or null if there is no such file. */
  fileBytes(path: string): Uint8Array | null {
    const content = this.tree.get(path)?.seen;
    return content ? content.read(0, content.length) : null;
  }

  /** Returns a store's keys, as a scan would return them now. */
  storeKeys(path: string): Uint8Array[] {
    return this.image(path).keys();
  }

  /**
   * Flips a bit in a store's log file, so that consecutive batches in the middle or at the end are silently lost when
   * the store is next opened. `from` counts from the last time that it was opened. Returns false if the log has nothing
   * to corrupt.
   */
  flipStoreBit(path: string, from?: number, count?: number): boolean {
    const image = this.stores.get(path);
    if (!image || image.logLength === 0) return false;
    const start = from ?? this.prng.below(image.logLength);
    image.drop(start, count ?? 1 + this.prng.below(Math.min(100, image.logLength - start)));
    return true;
  }

  /** Flips a bit in a stored value, so that later reads return corrupt data. */
  flipStoredValue(path: string, pick: (key: Uint8Array) => boolean): boolean {
    return this.stores.get(path)?.flipValue(pick, this.prng) ?? false;
  }

  /** Flips a bit in a file, at offset `at` or at a random offset. Returns false if there is no such byte. */
  corruptFile(path: string, at?: number): boolean {
    const inode = this.tree.get(path);
    const length = inode?.seen.length ?? 0;
    if (!inode || length === 0 || (at ?? 0) >= length) return false;
    inode.flip(at ?? this.prng.below(length), this.prng.below(8));
    return true;
  }

  /** Removes a file durably, as a careless operator would. */
  removeFile(path: string): void {
    this.tree.remove(path);
    this.tree.syncDirectory(directoryOf(path));
  }

  /** Removes everything like `rm -rf`. A process can keep using its open files, which are now unlinked. */
  removeAll(): void {
    this.tree.removeAll();
    this.stores.clear();
  }

  /** Empties a store, as a careless operator would. */
  removeStore(path: string): void {
    this.stores.delete(path);
  }

  /** The number of batches in a store's log file, which holds those written since the store was opened. */
  storeLogLength(path: string): number {
    return this.stores.get(path)?.logLength ?? 0;
  }

  /** Returns all of a store's records, as a scan would return them now. */
  storeRecords(path: string): StoreRecord[] {
    return this.image(path).scan({ gte: new Uint8Array(0), lt: new Uint8Array(300).fill(255) });
  }

  /** Changes a file durably, without the node's knowledge. */
  overwriteFile(path: string, offset: number, bytes: Uint8Array): void {
    this.tree.get(path)?.overwrite(offset, bytes);
  }

  /** Whether any operation in flight has a trace line that matches `what`. */
  isBusyWith(what: RegExp): boolean {
    for (const operation of this.inFlight) if (what.test(operation.what)) return true;
    return false;
  }

  /** Names in a directory as processes see them. */
  names(directory: string): string[] {
    return this.tree.list(directory);
  }

  // --- For the ports ----------------------------------------------------------------------------------------------

  /** Applies an operation and completes it after a random delay. A life that has ended gets no completion. */
  submit(
    owner: Owner,
    what: string,
    latency: 'readMs' | 'writeMs' | 'syncMs',
    effect: ((completed: boolean) => void) | null,
    complete: () => void,
  ): void {
    if (this.isOver(owner)) return;
    if (this.hold?.(what, () => this.submit(owner, what, latency, effect, complete)) === true) return;
    this.onSubmit?.(what);
    const [low, high] = this.options[latency];
    // Use the larger factor. Their product would delay an fsync for minutes, long after both faults have ended.
    const factor = Math.max(this.slowFactor, latency === 'syncMs' ? this.slowSyncFactor : 1);
    const delayMs = (low + (high - low) * this.prng.unit()) * factor;
    const operation: InFlight = { owner, what, effect, cancel: () => undefined };
    operation.cancel = this.loop.schedule(owner, delayMs, () => {
      this.inFlight.delete(operation);
      this.loop.note(this.options.name);
      this.loop.note(what);
      effect?.(true);
      complete();
    });
    this.inFlight.add(operation);
  }

  /**
   * Returns the error for an injected fault that is due for this target, or for a full disk. Otherwise returns null.
   */
  takeFault(target: DiskTarget, bytes = 0): Error | null {
    if (this.faults.length === 0) return this.reserveSpace(bytes);
    const at = this.faults.findIndex((fault) => fault.target === target);
    const fault = this.faults[at];
    if (!fault) return this.reserveSpace(bytes);
    if (--fault.left === 0) this.faults.splice(at, 1);
    return fault.code === 'ENOSPC' ? diskFull() : coded(fault.code, 'Input/output error');
  }

  private reserveSpace(bytes: number): Error | null {
    if (this.roomBytes === null) return null;
    if (this.roomBytes < bytes) return diskFull();
    this.roomBytes -= bytes;
    return null;
  }

  /** Whether this write is to be lost or misdirected. */
  takeFalseWrite(target: FalseWriteTarget): FalseWrite | null {
    if (this.falseWrites.length === 0) return null;
    const at = this.falseWrites.findIndex((write) => write.target === target);
    return this.falseWrites.splice(at, at < 0 ? 0 : 1)[0]?.kind ?? null;
  }

  /** The random generator for misdirected writes. */
  get chances(): Prng {
    return this.prng;
  }

  /** Whether a failed write still reached the disk. */
  chance(): boolean {
    return this.prng.chance(0.5);
  }

  private isOver(owner: Owner): boolean {
    return this.deadLives.has(owner) || this.loop.isDead(owner);
  }

  private image(path: string): StoreImage {
    let image = this.stores.get(path);
    if (!image) this.stores.set(path, (image = new StoreImage()));
    return image;
  }
}

class SimStore implements OrderedStore {
  private writing = false;
  private failure: Error | null = null;

  constructor(
    private readonly disk: SimDisk,
    private readonly owner: Owner,
    private readonly path: string,
    private readonly image: StoreImage,
  ) {}

  batch(): StoreBatch {
    return new SimBatch();
  }

  write(batch: StoreBatch, sync: boolean, done: Done): void {
    assert(batch instanceof SimBatch, 'batch of another store');
    assert(!this.writing, 'two writes in flight on one store');
    const fault = this.failure ?? this.disk.takeFault('store', batch.bytes);
    const falseWrite = this.disk.takeFalseWrite('store');
    this.writing = true;
    this.disk.storeWrites++;
    if (sync) this.disk.syncs++;
    const effect = (completed: boolean): void => {
      if (this.failure || (fault && !this.disk.chance())) return;
      if (falseWrite === 'misdirected') this.image.loseOlder(this.disk.chances);
      this.image.apply(batch, sync && completed && !fault, falseWrite !== null);
    };
    this.disk.submit(
      this.owner,
      `write ${this.path} ${batch.bytes}`,
      sync ? 'syncMs' : 'writeMs',
      effect,
      () => {
        this.writing = false;
        if (fault) this.failure = fault;
        done(fault);
      },
    );
  }

  scan(range: StoreRange, done: (error: Error | null, records: StoreRecord[]) => void): void {
    this.disk.submit(this.owner, `scan ${this.path}`, 'readMs', null, () => {
      done(this.failure, this.failure ? [] : this.image.scan(range));
    });
  }

  compact(done: Done): void {
    this.disk.submit(
      this.owner,
      `compact ${this.path}`,
      'syncMs',
      () => this.image.compact(),
      () => done(this.failure),
    );
  }

  close(done: Done): void {
    this.disk.submit(this.owner, `close ${this.path}`, 'readMs', null, () => {
      this.failure ??= new Error('the store is closed');
      if (this.image.lockedBy === this.owner) this.image.lockedBy = 0;
      done(null);
    });
  }
}

class SimFiles implements Files {
  constructor(
    private readonly disk: SimDisk,
    private readonly owner: Owner,
    private readonly tree: FileTree,
  ) {}

  open(
    path: string,
    mode: Parameters<Files['open']>[1],
    done: (error: Error | null, file: OpenFile | null) => void,
  ): void {
    this.disk.submit(this.owner, `open ${path} ${mode}`, 'readMs', null, () => {
      const found = this.tree.get(path);
      if (mode === 'read' && !found) return done(coded('ENOENT', path), null);
      if (!found && !this.tree.hasDirectory(directoryOf(path))) return done(coded('ENOENT', path), null);
      const inode = found && mode !== 'create' && mode !== 'private' ? found : this.tree.create(path);
      done(null, new SimFile(this.disk, this.owner, path, inode, this.tree, mode === 'synced'));
    });
  }

  readAll(path: string, done: (error: Error | null, bytes: Uint8Array | null) => void): void {
    this.disk.submit(this.owner, `read ${path}`, 'readMs', null, () => {
      done(null, this.disk.fileBytes(path));
    });
  }

  readBootId(done: (bootId: string) => void): void {
    this.disk.submit(this.owner, 'read the boot id', 'readMs', null, () =>
      done(`${this.disk.name} boot ${this.disk.boots}`),
    );
  }

  list(directory: string, done: (error: Error | null, names: string[]) => void): void {
    this.disk.submit(this.owner, `list ${directory}`, 'readMs', null, () =>
      done(null, this.tree.list(directory)),
    );
  }

  makeDirectory(directory: string, done: Done): void {
    this.change(`folder ${directory}`, () => this.tree.makeDirectory(directory), done);
  }

  rename(from: string, to: string, done: Done): void {
    if (!this.tree.get(from)) {
      return this.disk.submit(this.owner, `rename ${from}`, 'readMs', null, () =>
        done(coded('ENOENT', from)),
      );
    }
    this.change(`rename ${from} ${to}`, () => this.tree.rename(from, to), done);
  }

  remove(path: string, done: Done): void {
    const effect = (): void => {
      if (this.disk.roomBytes !== null) this.disk.roomBytes += this.tree.get(path)?.seen.length ?? 0;
      this.tree.remove(path);
    };
    this.change(`remove ${path}`, effect, done);
  }

  removeDirectory(directory: string, done: Done): void {
    const effect = (): void => {
      for (const path of [...this.tree.filesBelow(directory), directory]) this.tree.remove(path);
      this.disk.removeStore(directory);
    };
    this.change(`remove ${directory}`, effect, done);
  }

  syncDirectory(directory: string, done: Done): void {
    const fault = this.disk.takeFault('sync');
    const effect = (): void => {
      if (!fault) this.tree.syncDirectory(directory);
    };
    this.disk.submit(this.owner, `sync ${directory}`, 'syncMs', effect, () => done(fault));
  }

  space(path: string, done: (error: Error | null, freeBytes: number, totalBytes: number) => void): void {
    this.disk.submit(this.owner, `space ${path}`, 'readMs', null, () =>
      done(null, this.disk.roomBytes ?? this.disk.freeBytes, this.disk.totalBytes),
    );
  }

  private change(what: string, effect: () => void, done: Done): void {
    const fault = this.disk.takeFault('file');
    this.disk.submit(this.owner, what, 'writeMs', fault ? null : effect, () => done(fault));
  }
}

class SimFile implements OpenFile {
  private closed = false;
  /** The journal's last write, if it is to be lost or misdirected. */
  private falseBatch: { kind: FalseWrite; offset: number; bytes: Uint8Array; before: Uint8Array } | null =
    null;

  constructor(
    private readonly disk: SimDisk,
    private readonly owner: Owner,
    private readonly path: string,
    private readonly inode: Inode,
    private readonly tree: FileTree,
    /** Opened with `O_DSYNC`. */
    private readonly isSynced: boolean,
  ) {}

  read(offset: number, into: Uint8Array, done: (error: Error | null, bytes: Uint8Array) => void): void {
    this.use();
    this.disk.submit(this.owner, `read ${this.path} ${offset} ${into.length}`, 'readMs', null, () => {
      const bytes = this.inode.seen.read(offset, into.length);
      into.set(bytes);
      done(null, into.subarray(0, bytes.length));
    });
  }

  write(offset: number, bytes: Uint8Array, done: Done): void {
    this.use();
    // The journal is part of the log, so it shares the faults of the log's stores. It is written in place and needs no
    // new space.
    const isJournal = this.path.endsWith('/log/journal');
    const fault = isJournal ? this.disk.takeFault('store') : this.disk.takeFault('file', bytes.length);
    if (isJournal) this.disk.storeWrites++;
    if (this.isSynced) this.disk.syncs++;
    const falseWrite = this.path.includes('/checkpoints/') ? this.disk.takeFalseWrite('file') : null;
    const effect = (completed: boolean): void => {
      // A full disk may still store part of the write.
      if (fault && !this.disk.chance()) return;
      if (falseWrite === 'misdirected') this.elsewhere()?.write(offset, bytes.slice());
      if (falseWrite !== null) return;
      const isDurable = this.isSynced && completed && !fault;
      if (isJournal && isDurable) this.falsifyJournal(offset, bytes);
      if (isDurable) return this.inode.writeDurably(offset, bytes);
      this.inode.write(offset, bytes.slice(0, fault ? bytes.length >> 1 : this.writtenOf(bytes, completed)));
    };
    this.disk.submit(
      this.owner,
      `write ${this.path} ${offset} ${bytes.length}`,
      this.isSynced ? 'syncMs' : 'writeMs',
      effect,
      () => done(fault),
    );
  }

  sync(done: Done): void {
    this.use();
    const fault = this.disk.takeFault('sync');
    this.disk.syncs++;
    const effect = (): void => {
      if (!fault) this.inode.sync();
    };
    this.disk.submit(this.owner, `sync ${this.path}`, 'syncMs', effect, () => done(fault));
  }

  size(done: (error: Error | null, bytes: number) => void): void {
    this.use();
    this.disk.submit(this.owner, `size ${this.path}`, 'readMs', null, () =>
      done(null, this.inode.seen.length),
    );
  }

  close(done: Done): void {
    this.use();
    this.closed = true;
    this.disk.submit(this.owner, `close ${this.path}`, 'readMs', null, () => done(null));
  }

  /** A process that is killed during a write may have written only its first sectors. */
  private writtenOf({ length }: Uint8Array, completed: boolean): number {
    const { chances, sectorBytes } = this.disk;
    if (completed || chances.chance(0.7)) return length;
    return sectorBytes * chances.below(Math.ceil(length / sectorBytes) + 1);
  }

  /**
   * Called before each durable journal write. A lost or misdirected write takes effect only at the next write, which
   * stays intact. Losing the very last batch would be indistinguishable from a crash before its write
   * (docs/internals/formats.md, "The last stretch").
   */
  private falsifyJournal(offset: number, bytes: Uint8Array): void {
    const { disk, inode, falseBatch } = this;
    if (falseBatch) inode.overwrite(falseBatch.offset, falseBatch.before);
    if (falseBatch?.kind === 'misdirected') {
      const sectors = Math.floor((inode.seen.length - falseBatch.bytes.length) / disk.sectorBytes);
      inode.overwrite(disk.sectorBytes * disk.chances.below(sectors + 1), falseBatch.bytes);
    }
    const kind = disk.takeFalseWrite('journal');
    this.falseBatch = kind && {
      kind,
      offset,
      bytes: bytes.slice(),
      before: inode.seen.read(offset, bytes.length),
    };
  }

  /** Another file in the same directory, which receives this file's misdirected writes. */
  private elsewhere(): Inode | null {
    const others = this.tree.filesBelow(directoryOf(this.path)).filter((path) => path !== this.path);
    return others.length === 0 ? null : this.tree.get(this.disk.chances.pick(others));
  }

  private use(): void {
    assert(!this.closed, `${this.path} is used after it was closed`);
  }
}

function diskFull(): Error {
  return coded('ENOSPC', 'No space left on device');
}

function coded(code: string, message: string): Error {
  return Object.assign(new Error(`${code}: ${message}`), { code });
}
