/** Which reports of a group's members the meta group accepts. */
import { expect, test } from 'vitest';
import {
  applyMetaCommand,
  encodeReport,
  REPLICA_ID_GAP,
  VERSION_GAP,
  type GroupMembers,
  type MetaState,
} from '../../../../src/cluster/meta/index.js';
import { makeState } from '../../../support/loop/meta.js';

const STATE: MetaState = makeState(3);
const [SHARD] = STATE.shards;
if (SHARD === undefined) throw new Error('a shard is needed');
const { configurationVersion, highestId, replicas } = SHARD;
const NEXT: GroupMembers = { configurationVersion: configurationVersion + 1, highestId, replicas };

function report(members: GroupMembers, state = STATE): string {
  const { rejection } = applyMetaCommand(state, encodeReport(1, members));
  return rejection ?? 'taken';
}

test('a possible configuration is accepted: the next version, a later one after missed reports, a recovery', () => {
  expect(report(NEXT)).toBe('taken');
  expect(
    report({ ...NEXT, configurationVersion: configurationVersion + 900, highestId: highestId + 9 }),
  ).toBe('taken');
  const successor = { replica: highestId + REPLICA_ID_GAP, node: 1, isLearner: false };
  const recovered = {
    configurationVersion: configurationVersion + VERSION_GAP,
    highestId: successor.replica,
    replicas: [successor],
  };
  expect(report(recovered)).toBe('taken');
});
