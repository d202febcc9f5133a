/** An in-memory backup target, which a test can make fail at any step. */
import { concatBytes } from '../../src/foundation/base/index.js';
import type { BackupStore } from '../../src/operations/backups/target.js';

export class MemoryStore implements BackupStore {
  readonly name = 'backups';
  readonly files = new Map<string, Uint8Array>();
  /** Called before each operation, and after each chunk of a write. It may throw. */
  onStep: (operation: 'list' | 'read' | 'chunk' | 'write' | 'remove', name: string) => void = () => undefined;

  async list(): Promise<Map<string, number>> {
    await this.step('list', '');
    return new Map([...this.files].map(([name, bytes]) => [name, bytes.length]));
  }

  async *read(name: string, length: number, offset?: number): AsyncIterable<Uint8Array> {
    await this.step('read', name);
    const bytes = this.files.get(name);
    if (bytes === undefined) throw Object.assign(new Error('no such file'), { code: 'ENOENT' });
    yield offset === undefined ? bytes : bytes.subarray(offset, offset + length);
  }

  async write(name: string, chunks: AsyncIterable<Uint8Array>): Promise<void> {
    const parts: Uint8Array[] = [];
    for await (const chunk of chunks) {
      parts.push(chunk);
      await this.step('chunk', name);
    }
    await this.step('write', name);
    this.files.set(name, concatBytes(parts));
  }

  async remove(name: string): Promise<void> {
    await this.step('remove', name);
    this.files.delete(name);
  }

  /** The last name with this suffix. */
  find(ending: string): string {
    return [...this.files.keys()].sort().findLast((name) => name.endsWith(ending)) ?? '';
  }

  private step(...step: Parameters<MemoryStore['onStep']>): Promise<void> {
    return new Promise((resolve) => resolve(this.onStep(...step)));
  }
}
