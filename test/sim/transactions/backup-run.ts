/**
 * A random run with an archive and a backup, while clients send cross-shard transactions, nodes fail, and shards split
 * and merge. Each cut is then restored into another cluster. The workloads' invariants must hold there, and the
 * restored lists are added to the history as one more read. A cut therefore forms a cycle if it has an effect without
 * its cause, or lacks a write that was acknowledged before the cut.
 */
import { must, Prng } from '../../../src/foundation/base/index.js';
import { timeText } from '../../../src/operations/text.js';
import { History } from '../../../chaos/history/history-record.js';
import type { Round } from '../../../chaos/workloads/workload.js';
import { Marks } from '../checks/marks.js';
import { nowNs } from '../clients/clients.js';
import { sendForReplies } from '../clients/resp-call.js';
import { planFaults, type FaultKind } from '../faults/fault-plan.js';
import { Faults } from '../faults/faults.js';
import { drawSwarm } from '../random-runs/swarm.js';
import { BackupWorld } from '../worlds/backup-world.js';
import { respRequestOf, simOutcomeOf, type SimOutcome } from './client.js';
import { CrossShardClients, whatIsUnfinished } from './cross-shard-clients.js';

const KINDS: readonly FaultKind[] = [
  'slot_migration',
  'slot_migration',
  'transfer',
  'crash',
  'pause',
  'isolate_leader',
];
const FAULTS_PER_SECOND = 0.7;
const FAULTS_MS_MAX = 30_000;
const RECOVERY_MS_MAX = 60_000;
const ARCHIVED_CUTS = 7;

interface Cut {
  /** The `quorate restore` options that select this cut. */
  readonly choice: string;
  /** The cut was taken between these times. */
  readonly afterNs: number;
  readonly beforeNs: number;
}

/** Returns the number of cuts that were restored and checked. */
export async function runBackups(seed: number): Promise<number> {
  const prng = new Prng(seed).stream('backups');
  const world = new BackupWorld(4, seed, undefined, {
    network: { delayMs: [0.1, 8] },
    checkpointEntries: 200,
  });
  const { loop, cluster, network, checkers } = world;
  world.set('internal.retireAfterMs', '1500ms');
  const workloads = new CrossShardClients(
    {
      loop,
      checkers,
      history: new History(),
      addresses: cluster.addresses,
      connect: network.connectStream.bind(network),
      wallMs: () => cluster.usualWallMs(),
      thinkMsMax: 30,
    },
    prng.stream('clients'),
  );
  const swarm = drawSwarm(prng.stream('swarm'), KINDS, { nodes: 3, replicas: 3, sync: true });
  const faults = new Faults(
    { loop, cluster, network, checkers, marks: new Marks(), swarm, clients: [] },
    planFaults(prng.stream('faults'), KINDS, FAULTS_PER_SECOND, FAULTS_MS_MAX),
  );
  for (const client of workloads.clients) client.start();
  world.run(300);

  const timesNs = [nowNs(loop)];
  const onCut = (): void => {
    // Start the faults only now, because the command gives up if it can't reach the cluster at startup.
    if (timesNs.push(nowNs(loop)) === 2) faults.start();
  };
  const archive = await world.archive(
    ' --every 4s',
    Array.from({ length: ARCHIVED_CUTS - 1 }, () => onCut),
  );
  onCut();
  const reported = archive.cuts.slice(0, ARCHIVED_CUTS);
  const cuts = reported.map(({ id, cutMs }, i): Cut => {
    // A new backup is written while the old backup still gets cuts, so it is only known to be later than the previous
    // backup.
    const [backup = '', number] = id.split('@');
    const previous = reported
      .slice(0, i)
      .findLastIndex((other) =>
        number === undefined ? !other.id.includes('@') : other.id.startsWith(backup),
      );
    return { choice: `--at ${timeText(cutMs)}`, afterNs: timesNs[previous + 1]!, beforeNs: timesNs[i + 1]! };
  });
  const created = await world.quorate('backup create backups --json');
  // The backup may fail while a shard has no leader.
  if (created.code === 0) {
    const { id } = JSON.parse(created.out) as { id: string };
    cuts.push({ choice: `--backup ${id}`, afterNs: timesNs.at(-1)!, beforeNs: nowNs(loop) });
  }

  faults.stop();
  for (const client of workloads.clients) client.stop();
  world.until('the end', RECOVERY_MS_MAX, () =>
    workloads.clients.every(({ idle }) => idle) ? whatIsUnfinished(checkers) : 'clients are waiting',
  );
  if (cluster.failure !== null) throw new Error(cluster.failure);

  const copy = new BackupWorld(2, seed + 1, world.store, { nodes: 1 });
  for (const { choice, afterNs, beforeNs } of cuts) {
    copy.ask(['FLUSHALL']);
    await copy.json(`restore backups ${choice}`);
    for (const workload of workloads.conserving) play(copy, workload.audit(), workload.database);
    play(copy, workloads.lists.auditCopy(afterNs, beforeNs));
  }
  workloads.checkLists();
  for (const each of [world, copy]) each.cluster.endRun();
  return cuts.length;
}

/** Runs a round that consists of one request, which must succeed. */
function play(world: BackupWorld, round: Round<unknown, SimOutcome>, database = 0): void {
  const step = round.next([]);
  const request = respRequestOf(must(step.done === true ? undefined : step.value[0], 'request'));
  const replies = sendForReplies(world, world.leaderOf(0), [['SELECT', String(database)], ...request])();
  const reply = simOutcomeOf(request, replies.at(-1)!, 0);
  if (reply.status !== 'ok')
    throw new Error(`the restored cluster answered ${JSON.stringify(replies.at(-1))}`);
  round.next([reply]);
}
