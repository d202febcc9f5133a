/** Backups that are old, and restores that are unfinished. */
import { continueRestore, describeRestore, DOWNLOADED } from '../problems.js';
import { durationText, shellWord } from '../text.js';
import type { Facts } from './facts.js';
import { wrong, type Finding } from './finding.js';

const UNFINISHED = '`quorate restore --abort` gives it up. Unless it is still running, go on with it';
const NOT_EXPECTED = 'if none is expected: quorate config set backup.ageMsMax off';

export function findInBackups({ cluster }: Facts): Finding[] {
  const { restore, backup } = cluster ?? {};
  if (restore)
    return [wrong('restore_unfinished', describeRestore(restore), UNFINISHED, continueRestore(restore))];
  if (backup === undefined || backup.ageMsMax === 0) return [];
  const { last, ageMs, ageMsMax } = backup;
  if (last === null) {
    const next = `make one with \`quorate backup create TARGET\`; ${NOT_EXPECTED}`;
    return [wrong('backup_old', 'the cluster has no backup, although backup.ageMsMax asks for one', next)];
  }
  if (ageMs <= ageMsMax) return [];
  const isOld = `is ${durationText(ageMs)} old, and should be at most ${durationText(ageMsMax)}`;
  const findOut = `find out why no backups are made (${NOT_EXPECTED})`;
  if (last.target === DOWNLOADED)
    return [
      wrong(
        'backup_old',
        `the last backup, ${last.id}, ${isOld}`,
        `${findOut}. Make one now, as before by ${DOWNLOADED}`,
      ),
    ];
  return [
    wrong(
      'backup_old',
      `the last backup, ${last.id} in ${last.target}, ${isOld}`,
      `${findOut}. Make one now, with --key-file if the others have a key`,
      `quorate backup create ${shellWord(last.target)}`,
    ),
  ];
}
