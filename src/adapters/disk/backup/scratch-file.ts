/**
 * A temporary file that exists only while it is open. It is unlinked, so the OS frees it even after a crash. It is
 * never synced.
 */
import { open, rm, type FileHandle } from 'node:fs/promises';

let lastOpened = Promise.resolve();

export class ScratchFile {
  private constructor(private readonly handle: FileHandle) {}

  /**
   * The file has this path only briefly. Calls run one at a time, because otherwise two of them could open the same
   * file.
   */
  static open(path: string): Promise<ScratchFile> {
    const opened = lastOpened.then(() => ScratchFile.create(path));
    lastOpened = opened.then(
      () => undefined,
      () => undefined,
    );
    return opened;
  }

  private static async create(path: string): Promise<ScratchFile> {
    const handle = await open(path, 'w+', 0o600);
    try {
      await rm(path);
    } catch (error) {
      await handle.close();
      throw error;
    }
    return new ScratchFile(handle);
  }

  append(bytes: Uint8Array): Promise<void> {
    return this.handle.writeFile(bytes);
  }

  /** Returns fewer bytes only at the end of the file. */
  async read(offset: number, length: number): Promise<Uint8Array> {
    const { buffer, bytesRead } = await this.handle.read(Buffer.allocUnsafeSlow(length), 0, length, offset);
    return buffer.subarray(0, bytesRead);
  }

  close(): Promise<void> {
    return this.handle.close();
  }
}
