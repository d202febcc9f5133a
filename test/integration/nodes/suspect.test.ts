/**
 * When a node's log is corrupt in the middle, its replicas are reported as suspect, never vote again under their ids,
 * and are replaced on the same node. Clients keep working, and no acknowledged write is lost.
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';

import {
  createNodes,
  Sandbox,
  startCluster,
  statusOf,
  until,
  type ServerNode,
} from '../../../chaos/processes/process-cluster.js';
import { RespClient } from '../../../chaos/clients/resp-client.js';
import { figureOf } from '../../support/processes/live-node.js';
import { fillerOf } from '../../support/filler.js';

const SHARDS = 4;
const KEYS = 400;

let sandbox: Sandbox;
beforeEach(() => {
  sandbox = new Sandbox().withFastElections();
});
afterEach(() => sandbox.close());

interface Row {
  readonly group: number;
  readonly replica: number;
  readonly suspect: string | null;
  readonly applied: number;
  readonly hash: string;
  readonly configuration: { readonly voters: readonly number[]; readonly outgoing: readonly number[] };
}

async function rowsOf(node: ServerNode): Promise<Row[]> {
  return ((await statusOf(node.grpc))?.replicas ?? []) as Row[];
}

/** Kills the node, and flips a bit in a journal batch that isn't drained yet, and isn't the last one. */
async function damageJournal(node: ServerNode, client: RespClient): Promise<void> {
  // A value that is larger than a segment is drained immediately, which postpones the next drain.
  expect(await client.call('SET', 'large', fillerOf(768 * 1024))).toBe('OK');
  await until(async () => (await figureOf(node, 'quorate_log_journal_bypasses_total')) > 0, 'a drain');
  const file = path.join(node.directory, 'log', 'journal');
  for (const value of ['the damaged batch', 'a later batch']) {
    expect(await client.call('SET', 'marker', value)).toBe('OK');
    await until(() => readFileSync(file).includes(value), `the journal has ${value}`);
  }
  await node.kill();
  const journal = readFileSync(file);
  const at = journal.indexOf('the damaged batch');
  journal[at] = (journal[at] as number) ^ 0x10;
  writeFileSync(file, journal);
}

it('suspect replicas from a corrupt log are replaced, and nothing is lost', async () => {
  // With this little memory, a segment of the journal has 512 KiB.
  const nodes = await createNodes(sandbox, 3, ['--memory-max', '128mb']);
  await startCluster(sandbox, nodes, SHARDS);
  const [first, second, damaged] = nodes as [ServerNode, ServerNode, ServerNode];
  const client = await RespClient.connect(second.resp);
  const numbers = Array.from({ length: KEYS }, (_, i) => i);
  const written = await client.callAll(numbers.map((i) => ['SET', `key:${i}`, `value ${i}`]));
  expect(written).toEqual(numbers.map(() => 'OK'));
  const idsBefore = new Map((await rowsOf(damaged)).map(({ group, replica }) => [group, replica]));
  expect(idsBefore.size).toBe(SHARDS + 1);

  await damageJournal(damaged, client);
  damaged.start();
  await until(
    async () => {
      const rows = await rowsOf(damaged);
      return (
        rows.length === SHARDS + 1 &&
        rows.every(({ group, replica, suspect }) => suspect === null && replica > (idsBefore.get(group) ?? 0))
      );
    },
    'fresh replicas stand on the damaged node',
    60_000,
  );
  expect(damaged.log()).toContain('suspect');

  // The new replicas are voters, so after another node fails, the remaining two still serve everything.
  await until(
    async () => {
      const rows = await rowsOf(damaged);
      const isVoter = ({ replica, configuration: { voters, outgoing } }: Row): boolean =>
        voters.includes(replica) && outgoing.length === 0;
      const shards = (await statusOf(first.grpc))?.shards;
      return (
        rows.filter(isVoter).length === SHARDS + 1 &&
        shards?.every(({ replicas }) => replicas.every(({ learner }) => !learner)) === true
      );
    },
    'the fresh replicas are voters',
    60_000,
  );
  await second.kill();
  const other = await RespClient.connect(damaged.resp);
  await until(async () => (await other.call('SET', 'after', 'the kill')) === 'OK', 'writes go on', 40_000);
  const values = await other.callAll(numbers.map((i) => ['GET', `key:${i}`]));
  expect(values).toEqual(numbers.map((i) => `value ${i}`));
  other.close();
  client.close();
});
