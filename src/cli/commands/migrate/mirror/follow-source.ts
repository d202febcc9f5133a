/** What `quorate follow` and `quorate import --follow` do once they have their source: from the first check to the last line. */
import path from 'node:path';

import { QuorateError } from '../../../../base/errors/index.js';
import type { BulkClient } from '../../../../client/index.js';
import type { CommandRun } from '../../../runtime/command-run.js';
import { Claim, type ClaimOptions } from '../claim.js';
import type { ProgressLine } from '../progress-line.js';
import type { Tally } from '../tally.js';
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

export async function followSource(run: CommandRun, deps: FollowDeps, options: FollowOptions): Promise<void> {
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
    reason: `it follows ${source.name} until it is promoted`,
  });
  await claim.check();
  // A supervisor may start the command again, with --replace, after the promotion.
  if (claim.former === null && stateFile.exists) {
    throw new QuorateError(
      'REFUSED',
      'the cluster was promoted, and following again would undo the writes of its clients',
      {
        next: `nothing was changed; to follow again, first remove ${stateFile.file}`,
      },
    );
  }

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
  const copy =
    upTo === null ? 'the copy is not complete' : `it has all writes of ${source.name} up to ${upTo}`;
  const stays =
    claim.token === 0
      ? []
      : ['the cluster stays read-only: repeat the command to go on, or use `quorate promote`'];
  run.print({ source: source.name, isPromoted, copiedUpTo: upTo, ...tally.data() }, [
    `${isPromoted ? 'the cluster was promoted' : 'stopped'}; ${copy}`,
    ...(isPromoted ? [] : stays),
    ...tally.skippedLines(),
  ]);
}
