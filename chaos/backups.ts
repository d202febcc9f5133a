/**
 * The workload `backup`: `quorate backup create` runs again and again while the cluster is hurt, and some runs are killed. In the end
 * backups are restored into a cluster of another shape, whose keys chaos/verdict/check-backups.ts compares with the history.
 */
import { setTimeout as sleep } from 'node:timers/promises';

import type { Prng } from '../src/base/index.js';
import { RespClient } from './clients/resp-client.js';
import { nodePorts, ServerNode, untilReady, type Ports, type Sandbox } from './processes/process-cluster.js';
import { toldValue } from './clients/values.js';
import type { Floor } from './clients/workers.js';

const PAUSE_MS = [2_000, 6_000] as const;
const KILLED_AFTER_MS = [300, 2_500] as const;
const KILLED_SHARE = 0.25;
/** The last backup is restored, and so many others. */
const OTHERS_RESTORED = 2;
const PAGE_KEYS = 500;

/** A backup that the command has called whole, and when the command began and ended. */
interface MadeBackup {
  readonly id: string;
  readonly callNs: number;
  readonly returnNs: number;
}

export interface RestoredBackup extends MadeBackup {
  /** All keys of the restored cluster, with their values as a history has them. */
  readonly values: ReadonlyMap<string, string>;
}

export interface BackupFindings {
  readonly made: number;
  /** Runs that were killed, or gave up. */
  readonly unfinished: number;
  readonly restored: readonly RestoredBackup[];
}

export class Backups {
  private readonly made: MadeBackup[] = [];
  private unfinished = 0;

  constructor(
    private readonly sandbox: Sandbox,
    private readonly floor: Pick<Floor, 'nowNs' | 'isOver'>,
    /** Where the cluster is now, and how to log in. */
    private readonly flags: () => readonly string[],
    private readonly prng: Prng,
    /** No backup starts meanwhile: a killed one delays hand-overs for a minute, so a series of them would delay them forever. */
    private readonly isHandOverWaiting: () => boolean,
  ) {}

  /** The last one begins when everything is healed, and has to succeed. */
  async run(): Promise<void> {
    const { floor, prng } = this;
    while (!floor.isOver) {
      await this.create(prng.chance(KILLED_SHARE));
      const endMs = performance.now() + prng.between(...PAUSE_MS);
      while (!this.floor.isOver && (performance.now() < endMs || this.isHandOverWaiting())) await sleep(100);
    }
    const failure = await this.create(false);
    if (failure !== '') throw new Error(`no backup of the healed cluster: ${failure}`);
  }

  /** Returns why it failed; empty if it didn't. */
  private async create(isKilled: boolean): Promise<string> {
    const { sandbox, floor, prng } = this;
    const callNs = floor.nowNs();
    const running = sandbox.start(['backup', 'create', 'backups', '--json', ...this.flags()]);
    if (isKilled) await Promise.race([running.ended, sleep(prng.between(...KILLED_AFTER_MS))]);
    const { code, out, err } = await (isKilled ? running.kill() : running.ended);
    if (code !== 0) {
      this.unfinished++;
      return `${out}${err} (${code})`;
    }
    this.made.push({ id: (JSON.parse(out) as { id: string }).id, callNs, returnNs: floor.nowNs() });
    return '';
  }

  async restore(): Promise<BackupFindings> {
    const { sandbox, made, unfinished } = this;
    const others = made.slice(0, -1);
    while (others.length > OTHERS_RESTORED) others.splice(this.prng.below(others.length), 1);
    const [ports] = await nodePorts(1);
    const node = new ServerNode(sandbox, 0, ports as Ports, [], ['--single', '--shards', '3'], 'restored');
    node.start();
    await untilReady(node, 'the node for restores is ready');
    const client = await RespClient.connect(node.resp);
    const restored: RestoredBackup[] = [];
    for (const backup of [...others, ...made.slice(-1)]) {
      await client.call('FLUSHALL');
      const words = ['restore', 'backups', '--backup', backup.id, '--no-users', '--no-settings'];
      const { code, err } = await sandbox.run(...words, '--endpoint', node.grpc);
      if (code !== 0) throw new Error(`backup ${backup.id} can't be restored: ${err}`);
      restored.push({ ...backup, values: await readAll(client) });
    }
    client.close();
    await node.kill();
    return { made: made.length, unfinished, restored };
  }
}

async function readAll(client: RespClient): Promise<Map<string, string>> {
  const values = new Map<string, string>();
  let cursor = '0';
  do {
    const reply = await client.call('SCAN', cursor, 'COUNT', PAGE_KEYS);
    if (!Array.isArray(reply) || !Array.isArray(reply[1])) throw new Error(`SCAN: ${JSON.stringify(reply)}`);
    cursor = String(reply[0]);
    const keys = reply[1].map(String);
    const found = await Promise.all(keys.map((key) => client.call('GET', key)));
    for (const [i, key] of keys.entries())
      if (found[i] !== null) values.set(key, toldValue(String(found[i])));
  } while (cursor !== '0');
  return values;
}
