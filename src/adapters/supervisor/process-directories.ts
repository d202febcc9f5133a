/**
 * The `processes` subdirectory of a data directory. With `--processes`, a supervisor runs several nodes on one machine,
 * each in its own process. The subdirectory holds the data of all processes except the first
 * (docs/internals/formats.md). It also holds the machine id, which tells the cluster that these nodes share a machine.
 */
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';

import { processDirectory } from '../../foundation/settings/index.js';
import { makeDirectory, writeFiles } from '../platform/index.js';

const MACHINE_ID = /^[0-9a-f]{12}$/;
const SECRET = 'cluster-secret';
const LEAVING = 'leaving';
const DELETED = '.deleted';

export function generateMachineId(): string {
  return randomBytes(6).toString('hex');
}

/** The methods throw file system errors. */
export class ProcessDirectories {
  private readonly directory: string;

  constructor(private readonly data: string) {
    this.directory = `${data}/processes`;
  }

  /** The numbers of the processes that have their own directory, in ascending order. */
  numbers(): number[] {
    return this.names()
      .filter((name) => /^([2-9]|[1-9]\d)$/.test(name))
      .map(Number)
      .sort((a, b) => a - b);
  }

  /**
   * Creates the directory and returns the machine id. A missing or corrupt id is regenerated, which is safe because the
   * supervisor passes the id to all processes at every start, so they still share one id.
   */
  open(): string {
    makeDirectory(this.directory, 0o700);
    for (const name of this.names())
      if (name.endsWith(DELETED)) fs.rmSync(`${this.directory}/${name}`, { recursive: true, force: true });
    const file = `${this.directory}/machine`;
    const stored = fs.existsSync(file) ? fs.readFileSync(file, 'utf8').trim() : '';
    if (MACHINE_ID.test(stored)) return stored;
    const id = generateMachineId();
    writeFiles({ file, content: `${id}\n` });
    return id;
  }

  /**
   * Prepares a process's directory before each start. A new process gets a copy of the first process's cluster secret.
   * `isSurplus` means that the process's number is above the configured number of processes. Returns whether the
   * process must leave the cluster, because it is surplus now or was surplus at an earlier start.
   */
  prepare(number: number, isSurplus: boolean): boolean {
    if (number === 1) return false;
    const own = processDirectory(this.data, number);
    makeDirectory(own, 0o700);
    if (!fs.existsSync(`${own}/${SECRET}`) && fs.existsSync(`${this.data}/${SECRET}`))
      writeFiles({
        file: `${own}/${SECRET}`,
        content: fs.readFileSync(`${this.data}/${SECRET}`),
        mode: 0o600,
      });
    if (isSurplus) writeFiles({ file: `${own}/${LEAVING}`, content: '' });
    return fs.existsSync(`${own}/${LEAVING}`);
  }

  /** Renames the directory first, so that a later start never finds a partly deleted one. */
  delete(number: number): void {
    const own = processDirectory(this.data, number);
    fs.renameSync(own, own + DELETED);
    fs.rmSync(own + DELETED, { recursive: true, force: true });
  }

  private names(): string[] {
    return fs.existsSync(this.directory) ? fs.readdirSync(this.directory) : [];
  }
}
