/**
 * A temporary file that exists only while it is open. It is unlinked, so the OS frees it even after a crash. It is
 * never synced.
 */
import { randomUUID } from 'node:crypto';
import { open, rm, type FileHandle } from 'node:fs/promises';

export class ScratchFile {
  private constructor(private readonly handle: FileHandle) {}

  /** Each file gets its own name, because on Windows a deleted file may keep its name until it is closed. */
  static async open(directory: string): Promise<ScratchFile> {
    const path = `${directory}/upload-${randomUUID()}.tmp`;
    const handle = await open(path, 'wx+', 0o600);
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
