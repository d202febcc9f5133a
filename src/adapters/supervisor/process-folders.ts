/** The folder `processes` of a data directory: the machine's id, and the data of all processes but the first (docs/internals/formats.md). */
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';

import { processFolder } from '../../settings/index.js';

const MACHINE_ID = /^[0-9a-f]{12}$/;
const SECRET = 'cluster-secret';
const LEAVING = 'leaving';
const DELETED = '.deleted';

export function drawMachineId(): string {
  return randomBytes(6).toString('hex');
}

/** Its methods throw what the file system does. */
export class ProcessFolders {
  private readonly folder: string;

  constructor(private readonly data: string) {
    this.folder = `${data}/processes`;
  }

  /** The numbers of the processes that have a folder of their own, ascending. */
  numbers(): number[] {
    return this.names()
      .filter((name) => /^([2-9]|[1-9]\d)$/.test(name))
      .map(Number)
      .sort((a, b) => a - b);
  }

  /** Makes the folder, and returns the machine's id. A missing or damaged id is drawn anew: all processes get it at each start. */
  open(): string {
    fs.mkdirSync(this.folder, { recursive: true, mode: 0o700 });
    for (const name of this.names())
      if (name.endsWith(DELETED)) fs.rmSync(`${this.folder}/${name}`, { recursive: true, force: true });
    const file = `${this.folder}/machine`;
    const stored = fs.existsSync(file) ? fs.readFileSync(file, 'utf8').trim() : '';
    if (MACHINE_ID.test(stored)) return stored;
    const id = drawMachineId();
    fs.writeFileSync(file, `${id}\n`, { flush: true });
    return id;
  }

  /**
   * Called before each start of a process. A new one gets the cluster secret of the first. Returns whether the process is to
   * leave: it is surplus, or was when it last ran.
   */
  prepare(number: number, isSurplus: boolean): boolean {
    if (number === 1) return false;
    const own = processFolder(this.data, number);
    fs.mkdirSync(own, { recursive: true, mode: 0o700 });
    if (!fs.existsSync(`${own}/${SECRET}`) && fs.existsSync(`${this.data}/${SECRET}`))
      fs.copyFileSync(`${this.data}/${SECRET}`, `${own}/${SECRET}`);
    if (isSurplus) fs.writeFileSync(`${own}/${LEAVING}`, '', { flush: true });
    return fs.existsSync(`${own}/${LEAVING}`);
  }

  /** The folder is renamed first, so that no start finds a part of it. */
  delete(number: number): void {
    const own = processFolder(this.data, number);
    fs.renameSync(own, own + DELETED);
    fs.rmSync(own + DELETED, { recursive: true, force: true });
  }

  private names(): string[] {
    return fs.existsSync(this.folder) ? fs.readdirSync(this.folder) : [];
  }
}
