/**
 * The `backup` workload. While faults are injected, `quorate backup create` runs repeatedly and `quorate backup
 * archive` runs continuously. Both are killed occasionally. At the end, every backup and several points in time are
 * restored into a cluster with a different layout, and chaos/verdict/check-backups.ts compares the restored keys with
 * the histories.
 */
import { readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';

import type { Prng } from '../src/foundation/base/index.js';
import { ReplyError, RespClient } from './clients/resp-client.js';
import { rest, type ClientContext } from './clients/workers.js';
import {
  nodePorts,
  ServerNode,
  until,
  untilReady,
  type Ports,
  type Sandbox,
} from './processes/process-cluster.js';
import { LIST_KEYS } from './verdict/check-appends.js';
import type { BackupFindings, RestoredCut } from './verdict/check-backups.js';
import { createLedgers, UNION_KEYS } from './verdict/check-bank.js';
import { NUMBERED_KEYS } from './workloads/numbered-calls.js';

const TARGET = 'backups';
const PAUSE_MS = [2_000, 6_000] as const;
/** In runs that last longer than this, the pauses between backups grow, because every backup has to be restored. */
const FULL_PACE_SECONDS = 120;
const KILLED_AFTER_MS = [300, 2_500] as const;
const KILLED_SHARE = 0.25;
/**
 * The range for the number of cuts after which an archiver is killed. The next archiver starts with a backup, which is
 * slow under faults.
 */
const ARCHIVER_LIFE_CUTS = [20, 90] as const;
const POLL_MS = 100;
/** How many of the archive's cuts are restored: one per `seconds` of run time, between `min` and `max`. */
const POINTS = { seconds: 15, min: 2, max: 20 };
/**
 * All keys are compared for this many backups and this many points in time. For the rest, only `ATOMIC_KEYS` are
 * compared.
 */
const COMPARED_IN_FULL = 2;
const ATOMIC_KEYS = /^(bank|append|transaction|twin):/;
const PAGE_KEYS = 500;

/** A cut that a backup command has reported. It was taken between `callNs` and `returnNs`. */
interface Cut {
  readonly id: string;
  readonly cutMs: number;
  readonly callNs: number;
  readonly returnNs: number;
}

export class Backups {
  private readonly backups: Cut[] = [];
  private readonly points: Cut[] = [];
  private unfinished = 0;
  private archivers = 0;

  constructor(
    private readonly sandbox: Sandbox,
    private readonly context: ClientContext,
    /** The flags with the cluster's current addresses and credentials. */
    private readonly flags: () => readonly string[],
    private readonly prng: Prng,
    private readonly runSeconds: number,
  ) {}

  /** Creates and archives backups until the run ends. Then one more backup and one more archive cut must succeed. */
  async run(): Promise<void> {
    await Promise.all([this.keepCreating(), this.keepArchiving()]);
  }

  private async keepCreating(): Promise<void> {
    const { context, prng } = this;
    while (!context.isOver) {
      await this.create(prng.chance(KILLED_SHARE));
      await rest(context, prng.between(...PAUSE_MS) * Math.max(1, this.runSeconds / FULL_PACE_SECONDS));
    }
    const failure = await this.create(false);
    if (failure !== '') throw new Error(`the backup of the healed cluster failed: ${failure}`);
  }

  /** Returns the reason for the failure, or an empty string on success. */
  private async create(isKilled: boolean): Promise<string> {
    const { sandbox, context, prng } = this;
    const callNs = context.nowNs();
    const running = sandbox.start(['backup', 'create', TARGET, '--json', ...this.flags()]);
    if (isKilled) await Promise.race([running.ended, sleep(prng.between(...KILLED_AFTER_MS))]);
    const { code, out, err } = await (isKilled ? running.kill() : running.ended);
    if (code !== 0) {
      this.unfinished++;
      return `${out}${err} (${code})`;
    }
    const { id, cutMs } = JSON.parse(out) as Cut;
    this.backups.push({ id, cutMs, callNs, returnNs: context.nowNs() });
    return '';
  }

  private async keepArchiving(): Promise<void> {
    const { sandbox, context, points } = this;
    const prng = this.prng.stream('archive');
    while (!context.isOver || points.length === 0) {
      const log = new ArchiverLog(sandbox.path(`archiver-${++this.archivers}.log`), context.nowNs);
      const words = ['backup', 'archive', TARGET, '--interval', '1s', '--json', ...this.flags()];
      const running = sandbox.start(words, { logTo: log.file });
      const collect = (): number => {
        if (running.isEnded) throw new Error(`the archiver exited: ${log.tail()}`);
        return points.push(...log.newCuts());
      };
      try {
        const lastCount = points.length + prng.between(...ARCHIVER_LIFE_CUTS);
        while (!context.isOver && collect() < lastCount) await sleep(POLL_MS);
        if (!context.isOver) continue;
        const count = points.length;
        await until(() => collect() > count, 'the archiver takes a cut of the healed cluster');
      } finally {
        await running.kill();
      }
    }
  }

  async restore(): Promise<BackupFindings> {
    const { sandbox, backups, points, prng, unfinished } = this;
    const [ports] = await nodePorts(1);
    const node = new ServerNode(sandbox, 0, ports as Ports, [], ['--single', '--shards', '3'], 'restored');
    node.start();
    await untilReady(node, 'the node for restores is ready');
    const client = await RespClient.connect(node.resp);
    const restoreOne = async (cut: Cut, flag: string, value: string, place: number): Promise<RestoredCut> => {
      const name = `restore ${flag} ${value}`;
      await client.call('FLUSHALL');
      const words = ['restore', TARGET, flag, value, '--no-users', '--no-settings', '--json'];
      const { code, out, err } = await sandbox.run(...words, '--endpoint', node.grpc);
      if (code !== 0) throw new Error(`${name} failed: ${out}${err}`);
      const { cutMs } = JSON.parse(out) as Cut;
      if (cutMs !== cut.cutMs) throw new Error(`${name} chose the cut at ${cutMs} instead of ${cut.cutMs}`);
      const isComplete = place < COMPARED_IN_FULL;
      const values = await readKeys(client, (key) =>
        isComplete ? !key.startsWith('queue:') && !key.startsWith(NUMBERED_KEYS) : ATOMIC_KEYS.test(key),
      );
      return { name, callNs: cut.callNs, returnNs: cut.returnNs, isComplete, values };
    };
    const lastFirst = (cuts: readonly Cut[]): Cut[] => [
      ...cuts.slice(-1),
      ...prng.shuffle(cuts.slice(0, -1)),
    ];
    const pointCount = Math.min(POINTS.max, Math.max(POINTS.min, this.runSeconds / POINTS.seconds));
    const restored: RestoredCut[] = [];
    for (const [i, cut] of lastFirst(backups).entries())
      restored.push(await restoreOne(cut, '--backup', cut.id, i));
    for (const [i, cut] of lastFirst(points).slice(0, pointCount).entries())
      restored.push(await restoreOne(cut, '--at', new Date(cut.cutMs).toISOString(), i));
    client.close();
    await node.kill();
    return { made: backups.length, unfinished, cuts: points.length, restored };
  }
}

/**
 * Polls an archiver's output to determine when it took its cuts, without trusting the nodes' clocks. The archiver
 * prints a line for each cut, and only then requests the next cut. A cut therefore falls between the last poll that
 * didn't find the previous cut's line and the first poll that finds its own line.
 */
class ArchiverLog {
  private count = 0;
  private lastPollNs: number;
  private earliestNs: number;

  constructor(
    readonly file: string,
    private readonly nowNs: () => number,
  ) {
    this.earliestNs = this.lastPollNs = nowNs();
  }

  newCuts(): Cut[] {
    const pollNs = this.nowNs();
    const lines = (readFileSync(this.file, 'utf8').match(/^\{.*"cutMs".*\}$/gm) ?? []).slice(this.count);
    const cuts = lines.map((line) => {
      const { id, cutMs } = JSON.parse(line) as Cut;
      const cut = { id, cutMs, callNs: this.earliestNs, returnNs: this.nowNs() };
      this.earliestNs = this.lastPollNs;
      return cut;
    });
    this.count += cuts.length;
    this.lastPollNs = pollNs;
    return cuts;
  }

  tail(): string {
    return readFileSync(this.file, 'utf8').slice(-500);
  }
}

async function readKeys(
  client: RespClient,
  isWanted: (key: string) => boolean,
): Promise<RestoredCut['values']> {
  const values = new Map<string, string | string[]>();
  const bankReads = createLedgers().flatMap((ledger) => ledger.flatMap(({ reads }) => reads));
  const read = async (key: string): Promise<void> => {
    if (key.startsWith(UNION_KEYS)) return;
    const usual = key.startsWith(LIST_KEYS) ? ['LRANGE', key, 0, -1] : ['GET', key];
    const reply = await client.call(...(bankReads.find((command) => command[1] === key) ?? usual));
    if (reply instanceof ReplyError) throw new Error(`reading the restored key ${key} failed: ${reply.text}`);
    if (reply !== null) values.set(key, reply as string | string[]);
  };
  let cursor = '0';
  do {
    const reply = await client.call('SCAN', cursor, 'COUNT', PAGE_KEYS);
    if (!Array.isArray(reply) || !Array.isArray(reply[1])) throw new Error(`SCAN: ${JSON.stringify(reply)}`);
    cursor = String(reply[0]);
    await Promise.all(reply[1].map(String).filter(isWanted).map(read));
  } while (cursor !== '0');
  return values;
}
