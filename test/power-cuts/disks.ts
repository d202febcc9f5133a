/**
 * Disks that can lose power. Each is a real file system on a loop device. Its image file receives only what the kernel has
 * written to the device, so a copy of that file lacks whatever was still in the page cache.
 */
import { randomUUID } from 'node:crypto';
import { mkdirSync, renameSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import path from 'node:path';

import { execute } from '../support/processes/namespaces.js';

export const FILE_SYSTEMS = ['ext4', 'xfs'] as const;
export type FileSystem = (typeof FILE_SYSTEMS)[number];

const GIB = 1024 ** 3;
/** The images are sparse. */
const DISK_BYTES = 4 * GIB;
const POOL_BYTES = 32 * GIB;
const MKFS_OPTIONS: Readonly<Record<FileSystem, readonly string[]>> = {
  ext4: ['-E', 'lazy_itable_init=0'],
  xfs: ['-m', 'reflink=1'],
};

export class Disk {
  constructor(
    private readonly image: string,
    readonly mountPoint: string,
    fileSystem: FileSystem,
    bytes = DISK_BYTES,
  ) {
    writeFileSync(image, '');
    truncateSync(image, bytes);
    execute(`mkfs.${fileSystem}`, '-q', ...MKFS_OPTIONS[fileSystem], image);
    mkdirSync(mountPoint, { recursive: true });
    this.mount();
  }

  /** Records what is on the device at this instant. */
  cutPower(): void {
    execute('cp', '--reflink=always', this.image, `${this.image}.cut`);
  }

  /** Goes back to what `cutPower` recorded. The file system then replays its journal, as after a reboot. */
  restorePower(): void {
    execute('umount', this.mountPoint);
    renameSync(`${this.image}.cut`, this.image);
    this.mount();
  }

  remove(): void {
    execute('umount', this.mountPoint);
    rmSync(this.image);
  }

  /** The loop device is released when the file system is unmounted. */
  private mount(): void {
    execute('mount', '-o', 'loop', this.image, this.mountPoint);
  }
}

/** Creates the file system that holds the images, and returns its directory. It has reflinks, which make a copy atomic. */
export function createPool(directory: string): string {
  return new Disk(path.join(directory, 'pool.img'), path.join(directory, 'pool'), 'xfs', POOL_BYTES)
    .mountPoint;
}

/** Makes the nodes see a reboot, which is how they tell a power cut from a crash. Only this mount namespace is affected. */
export function changeBootId(directory: string): void {
  const id = randomUUID();
  const file = path.join(directory, `boot-${id}`);
  writeFileSync(file, `${id}\n`);
  execute('mount', '--bind', file, '/proc/sys/kernel/random/boot_id');
}
