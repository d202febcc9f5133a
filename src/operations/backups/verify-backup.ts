/** `quorate backup verify`: reads everything that a restore would read, without a cluster, and names every file that is not right. */
import { QuorateError } from '../../base/errors/index.js';
import { bytesText, count } from '../text.js';
import type { CliDeps } from '../../cli/runtime/cli-deps.js';
import { EXIT } from '../../cli/runtime/exit-codes.js';
import { filesOf } from './manifest.js';
import { readShard } from './shard-content.js';
import { checkFile, chooseManifest, keyFor, readKeyFile, readMeta } from './stored-backup.js';
import { missingFiles, Target } from './target.js';
import { summaryOf } from './list-backups.js';
import { Pace } from './pace.js';

export interface VerifyOptions {
  readonly backup?: string;
  readonly keyFile?: string;
  readonly json?: boolean;
}

export async function verifyBackup(deps: CliDeps, name: string, options: VerifyOptions): Promise<number> {
  const secret = readKeyFile(options.keyFile);
  const target = await Target.open(deps, name);
  const catalogue = await target.catalogue();
  const manifest = chooseManifest(target, catalogue, options.backup, (line) => deps.printError(line));
  const isReadable = manifest.encryption === undefined || secret !== null;
  const key = isReadable ? keyFor(manifest, secret) : null;
  const pace = new Pace(deps);
  const problems = new Set(missingFiles(filesOf(manifest), catalogue.sizes).map(({ message }) => message));
  const check = (work: Promise<unknown>): Promise<unknown> =>
    work.catch((error: unknown) => {
      if (!QuorateError.is(error) || error.code !== 'BAD_BACKUP') throw error;
      problems.add(error.message);
    });

  await pace.during(async () => {
    const steps = isReadable ? manifest.shards : filesOf(manifest);
    if (isReadable) await check(readMeta(target, manifest, key));
    for (const [done, step] of steps.entries()) {
      pace.step('verifying', isReadable ? 'shard' : 'file', done, steps.length);
      let bytes = 0;
      const work =
        'files' in step
          ? readShard(target, step, key, {
              onKey: (_database, _expiryMs, item) => (bytes += item.valueEnd - item.keyStart),
              onPause: () => {
                pace.add(bytes);
                bytes = 0;
              },
            })
          : checkFile(target, step, null, (read) => pace.add(read));
      await check(work);
    }
  });

  const summary = summaryOf(manifest);
  const isGood = problems.size === 0;
  const found = `${count(summary.keys, 'key')} of ${count(summary.shards, 'shard')} in ${bytesText(summary.bytes)}`;
  const verdict = isReadable
    ? `is good: ${found}`
    : 'has all its files, with the right CRCs; with --key-file its keys are read too';
  if (options.json === true)
    deps.print(
      JSON.stringify({ ...summary, good: isGood, keysRead: isReadable, troubles: [...problems] }, null, 2),
    );
  else {
    for (const problem of problems) deps.print(`! ${problem}`);
    deps.print(`backup ${manifest.id} ${isGood ? verdict : "is damaged, and can't be restored"}`);
  }
  return isGood ? EXIT.done : EXIT.failed;
}
