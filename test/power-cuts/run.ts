/** Three real nodes, each on its own disk, that all lose power at once under load. A fourth disk holds the files of the CLI. */
import { createHash } from 'node:crypto';
import { cpSync, existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';

import {
  createNodes,
  Sandbox,
  startCluster,
  until,
  untilReady,
  type ServerNode,
} from '../../chaos/processes/process-cluster.js';
import { changeBootId, Disk, type FileSystem } from './disks.js';
import { Load, type Audit } from './load.js';

const SHARDS = 4;
/** Small enough that the cuts also interrupt checkpoints, and that restarts read them. */
const CHECKPOINT_BYTES = 256 * 1024;
const SUSPECT = /replica is suspect and/g;

export interface ClusterOptions {
  readonly fileSystem: FileSystem;
  readonly hasLogSync: boolean;
  /** Where the disks' images are. */
  readonly pool: string;
  /** Where the nodes' logs are saved. */
  readonly logs: string;
}

export interface CutResult extends Audit {
  readonly acknowledged: number;
  /** The files that the command had written, and that the cut has removed or changed. */
  readonly lostFiles: readonly string[];
  /** The replicas that noticed that they may have lost data. */
  readonly suspects: number;
}

/** Returns the digest of each file below a directory. */
function digestsOf(directory: string): Map<string, string> {
  const files = readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => path.join(entry.parentPath, entry.name));
  return new Map(files.map((file) => [file, createHash('sha256').update(readFileSync(file)).digest('hex')]));
}

export class PoweredCluster {
  private readonly sandbox = new Sandbox();
  private readonly files = this.sandbox.path('files');
  private nodes: readonly ServerNode[] = [];
  private readonly disks: Disk[] = [];
  private load = new Load([]);

  constructor(private readonly options: ClusterOptions) {}

  async start(): Promise<void> {
    const { fileSystem, hasLogSync, pool } = this.options;
    const flags = ['--log-sync', String(hasLogSync), '--internal-checkpoint-bytes', String(CHECKPOINT_BYTES)];
    this.nodes = await createNodes(this.sandbox, 3, flags);
    for (const [i, directory] of [this.files, ...this.nodes.map((node) => node.directory)].entries())
      this.disks.push(new Disk(path.join(pool, `${i}.img`), directory, fileSystem));
    await startCluster(this.sandbox, this.nodes, SHARDS);
    this.load = new Load(this.nodes.map((node) => node.resp));
  }

  /**
   * Cuts the power after this many more writes, restarts the nodes, and checks all writes so far. If there is a command, it runs
   * last, and the power is cut as soon as it has reported success. Its files belong in `files/`.
   */
  async cut(writes: number, command: readonly string[] | undefined): Promise<CutResult> {
    const { load } = this;
    const before = load.acknowledged;
    const running = load.run();
    await until(() => load.acknowledged >= before + writes, `${writes} writes are acknowledged`);
    if (command !== undefined) await this.runWriting(command);
    const exited = this.nodes.find((node) => node.running?.isEnded);
    if (exited !== undefined) throw new Error(`node ${exited.number} has exited before the power cut`);

    // A node that outlived another would have time to react, and to sync.
    for (const node of this.nodes) node.running?.process.kill('SIGSTOP');
    await Promise.all(this.nodes.map((node) => node.kill()));
    for (const disk of this.disks) disk.cutPower();
    await running;
    const written = digestsOf(this.files);

    for (const disk of this.disks) disk.restorePower();
    changeBootId(this.options.pool);
    const found = digestsOf(this.files);
    const logLengths = this.nodes.map((node) => node.log().length);
    for (const node of this.nodes) node.start();
    for (const node of this.nodes) await untilReady(node, `node ${node.number} is ready after the power cut`);
    const audit = await load.audit();
    const logs = this.nodes.map((node, i) => node.log().slice(logLengths[i])).join('');
    return {
      ...audit,
      acknowledged: load.acknowledged - before,
      lostFiles: [...written]
        .filter(([file, digest]) => found.get(file) !== digest)
        .map(([file]) => path.relative(this.files, file)),
      suspects: logs.match(SUSPECT)?.length ?? 0,
    };
  }

  async close(): Promise<void> {
    for (const node of this.nodes.filter(({ logFile }) => existsSync(logFile))) {
      await node.kill();
      cpSync(node.logFile, path.join(this.options.logs, path.basename(node.logFile)));
    }
    for (const disk of this.disks) disk.remove();
    await this.sandbox.close();
  }

  private async runWriting(command: readonly string[]): Promise<void> {
    const env = { QUORATE_ENDPOINTS: this.nodes[0]?.grpc, XDG_CONFIG_HOME: path.join(this.files, 'config') };
    const earlier = digestsOf(this.files).size;
    const { code, err } = await this.sandbox.start(command, { env }).ended;
    if (code !== 0) throw new Error(`quorate ${command.join(' ')} exited with code ${code}: ${err}`);
    const entries = readdirSync(this.files, { recursive: true, withFileTypes: true });
    if (entries.filter((entry) => entry.isFile()).length <= earlier)
      throw new Error(`quorate ${command.join(' ')} has written no file`);
  }
}
