/** `quorate recover-meta` inspects first, asks for confirmation, and then recovers. */
import { expect, test } from 'vitest';

import type { RecoveredMeta } from '../../../../src/cli/index.js';
import { runCommand, type RanCommand } from '../../../support/clients/command-line.js';

const LOSSES = ['what was acknowledged behind entry 9 of the meta group is gone'];

async function run(
  words: readonly string[],
  isAlone = false,
): Promise<RanCommand & { readonly calls: readonly unknown[] }> {
  const calls: unknown[] = [];
  const recoverMeta = (directory: string, isDry: boolean): Promise<RecoveredMeta> => {
    calls.push([directory, isDry]);
    return Promise.resolve({ clusterId: 'c1', nodeId: 2, isAlone, losses: isAlone ? [] : LOSSES });
  };
  const control = { call: () => undefined };
  const ran = await runCommand(['recover-meta', '--data', './n2', ...words], control, {}, { recoverMeta });
  return { ...ran, calls };
}

test('recover-meta shows what is lost, and changes something only after a confirmation', async () => {
  const looked = await run(['--dry-run']);
  expect([looked.code, looked.calls]).toEqual([0, [['./n2', true]]]);
  expect(looked.out).toContain(LOSSES[0]);
  expect(looked.out).toContain("node 2 of cluster c1 would become the meta group's only member");

  const unconfirmed = await run([]);
  expect([unconfirmed.code, unconfirmed.calls]).toEqual([3, [['./n2', true]]]);

  const done = await run(['--yes', '--json']);
  expect([done.code, done.calls]).toEqual([
    0,
    [
      ['./n2', true],
      ['./n2', false],
    ],
  ]);
  expect(JSON.parse(done.out)).toMatchObject({ nodeId: 2, alone: false, losses: LOSSES });

  const again = await run(['--yes'], true);
  expect([again.code, again.calls]).toEqual([0, [['./n2', true]]]);
  expect(again.out).toContain('start the node');
});
