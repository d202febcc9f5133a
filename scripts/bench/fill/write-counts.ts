/**
 * Counts the bytes that a node writes to each kind of file, from a trace of its system calls. A trace also covers files
 * that are deleted during the run, as most of LevelDB's files are.
 */
import { createReadStream, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';

const KINDS = [
  ['allocation', /\/log\/journal\.tmp$/],
  ['journal', /\/log\/journal$/],
  ['levelLogs', /\/log\/[^/]+\/\d+\.log$/],
  ['tables', /\/log\/[^/]+\/\d+\.(ldb|sst)$/],
  ['values', /\/log\/[^/]+\/values$/],
  ['logMetadata', /\/log\/|\/WATERMARK$/],
] as const;

/** `otherFiles` is the rest of the data directory, which is mostly checkpoints. */
type Kind = (typeof KINDS)[number][0] | 'otherFiles';

const CALL = /^p?write(?:64|v2?)?\(\d+<(\/.*?)>(?:\(deleted\))?, (.*)\) += (\d+)$/;
/** The message that LevelDB writes to its LOG file after flushing a write buffer. */
const FLUSH = /Level-0 table #\d+: (\d+) bytes/;

/**
 * The prefix for a node's command line. It preserves the node's process id, and writes one trace file per thread to
 * `directory`.
 */
export function traceCommand(directory: string): string[] {
  // prettier-ignore
  return ['strace', '-D', '-ff', '--seccomp-bpf', '-qq', '-y', '-s', '100', '-e', 'verbose=none', '-e', 'signal=none',
    '-e', 'trace=write,writev,pwrite64,pwritev,pwritev2', '-o', path.join(directory, 'thread')];
}

export class WriteCounts {
  readonly bytes: Record<Kind, number> = {
    allocation: 0,
    journal: 0,
    levelLogs: 0,
    tables: 0,
    values: 0,
    logMetadata: 0,
    otherFiles: 0,
  };
  private flushedBytes = 0;

  /** Only files below `directory` count. */
  constructor(private readonly directory: string) {}

  /** Everything that the log writes, except for the first allocation of the journal. */
  get logBytes(): number {
    const { journal, levelLogs, tables, values, logMetadata } = this.bytes;
    return journal + levelLogs + tables + values + logMetadata;
  }

  get allBytes(): number {
    return this.logBytes + this.bytes.allocation + this.bytes.otherFiles;
  }

  /** The table bytes that weren't written by a flush. If LevelDB's messages change, this errs on the high side. */
  get compactedBytes(): number {
    return this.bytes.tables - this.flushedBytes;
  }

  addLine(line: string): void {
    const [, file = '', text = '', written] = CALL.exec(line) ?? [];
    if (!file.startsWith(`${this.directory}/`)) return;
    const name = file.slice(this.directory.length).replace(/ \(deleted\)$/, '');
    this.bytes[KINDS.find(([, pattern]) => pattern.test(name))?.[0] ?? 'otherFiles'] += Number(written);
    if (/\/log\/[^/]+\/LOG$/.test(name)) this.flushedBytes += Number(FLUSH.exec(text)?.[1] ?? 0);
  }

  async addTraces(traceDirectory: string): Promise<void> {
    for (const name of readdirSync(traceDirectory)) {
      const input = createReadStream(path.join(traceDirectory, name), 'latin1');
      for await (const line of createInterface({ input })) this.addLine(line);
    }
  }
}

/**
 * The bytes of page cache that these processes have dirtied. The kernel counts a whole folio even for a partial write.
 */
export function kernelWriteBytesOf(pids: readonly number[]): number {
  const of = (pid: number): number =>
    Number(/^write_bytes: (\d+)$/m.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1]);
  return pids.reduce((sum, pid) => sum + of(pid), 0);
}
