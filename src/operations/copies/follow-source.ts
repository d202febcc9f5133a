/** What `quorate follow` and `quorate import --follow` do once they have their source: from the first check to the last line. */
import path from 'node:path';

import type { BulkClient } from '../../client/index.js';
import type { CommandRun } from '../../cli/runtime/command-run.js';
import { EXIT } from '../../cli/runtime/exit-codes.js';
import { Claim, FOLLOWING, type ClaimOptions } from './claim.js';
import type { ProgressLine } from './progress-line.js';
import type { Tally } from './tally.js';
import { Following } from './following.js';
import type { Source } from './mirror.js';
import { StateFile } from './state-file.js';

export interface FollowOptions extends Omit<ClaimOptions, 'reason'> {
  readonly stateFile: string | undefined;
}

export interface FollowDeps {
  readonly bulk: BulkClient;
  readonly source: Source;
  readonly tally: Tally;
  readonly line: ProgressLine;
}

/** Resolves to the exit code. */
export async function followSource(
  run: CommandRun,
  deps: FollowDeps,
  options: FollowOptions,
): Promise<number> {
  const { bulk, source, tally, line } = deps;
  const { contextsFile } = run.deps;
  const byDefault =
    contextsFile && path.join(path.dirname(contextsFile), 'followers', `${bulk.clusterId}.json`);
  const stateFile = new StateFile(
    options.mode === 'merge' ? null : (options.stateFile ?? byDefault),
    line.note,
    options.choice,
  );
  const claim = new Claim(run, bulk, {
    ...options,
    reason: `${FOLLOWING}${source.name} until it is promoted`,
    follows: source.name,
  });
  await claim.check();

  const following = new Following({ ...deps, run, claim, stateFile, wallMs: () => bulk.wallMs });
  let isPromoted: boolean;
  try {
    isPromoted = await line.during(
      () => following.progressText(),
      (signal) => following.run(signal),
    );
  } catch (error) {
    const explained = await claim.explain(error);
    if (claim.isUnused && claim.former === null) stateFile.remove();
    throw explained;
  }

  const upTo = following.completeAtMs === 0 ? null : new Date(following.completeAtMs).toISOString();
  const copied = tally.isComplete
    ? `it has all writes of ${source.name}`
    : `the copy of ${source.name} is incomplete, and has changes`;
  const copy = upTo === null ? 'the copy is not complete' : `${copied} up to ${upTo}`;
  const stays =
    claim.token === 0
      ? []
      : ['the cluster stays read-only: repeat the command to go on, or use `quorate promote`'];
  run.print({ source: source.name, isPromoted, copiedUpTo: upTo, ...tally.data() }, [
    `${isPromoted ? 'the cluster was promoted' : 'stopped'}; ${copy}`,
    ...(isPromoted ? [] : stays),
    ...tally.skippedLines(),
  ]);
  return upTo !== null && tally.isComplete ? EXIT.done : EXIT.failed;
}
