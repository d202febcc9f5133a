/**
 * The meta group's records of backups, archives and restores. They are stored as JSON among the settings, under names
 * that no real setting can have. Pure.
 */
import type { WallMs } from '../../../foundation/base/index.js';
import type { MetaState } from '../../../cluster/meta/index.js';
import type { ArchivedCut, BackupStatus, LastBackup, RestoreState } from '../../../foundation/ports/index.js';
import { clusterSettingsOf } from '../../../foundation/settings/index.js';

export const LAST_BACKUP_ENTRY = 'backup:last';
export const ARCHIVE_ENTRY = 'backup:archive';
export const RESTORE_ENTRY = 'restore:state';

/**
 * When `backup.ageMsMax` is `auto`, an unscheduled backup is reported as overdue after `UNSCHEDULED_AGE_MS_MAX`. A
 * scheduled backup is overdue after 2.5 of its intervals, but never before `SCHEDULED_AGE_MS_MIN`.
 */
const UNSCHEDULED_AGE_MS_MAX = 48 * 3_600_000;
const SCHEDULED_AGE_MS_MIN = 600_000;

export function lastBackupOf(state: MetaState): LastBackup | null {
  return entryOf(state, LAST_BACKUP_ENTRY) as LastBackup | null;
}

export function archivedCutOf(state: MetaState): ArchivedCut | null {
  return entryOf(state, ARCHIVE_ENTRY) as ArchivedCut | null;
}

/** What is stored in place of the `RestoreState` once a restore has finished or been aborted. */
export interface EndedRestore {
  /** The id of the run that ended it. */
  readonly endedBy: string;
}

export function restoreEntryOf(state: MetaState): RestoreState | EndedRestore | null {
  return entryOf(state, RESTORE_ENTRY) as RestoreState | EndedRestore | null;
}

/** The unfinished restore, if any. */
export function restoreOf(state: MetaState): RestoreState | null {
  const entry = restoreEntryOf(state);
  return entry === null || 'endedBy' in entry ? null : entry;
}

export function backupStatusOf(state: MetaState, nowMs: WallMs): BackupStatus {
  const last = lastBackupOf(state);
  const archive = archivedCutOf(state);
  return {
    last,
    ageMs: last === null ? 0 : Math.max(0, nowMs - last.beganMs),
    ageMsMax: clusterSettingsOf(state).backupAgeMsMax ?? automaticAgeMsMax(last),
    archive,
    archiveLagMs: archive === null ? 0 : Math.max(0, nowMs - archive.cutMs),
    archiveLagMsMax: archive === null ? 0 : clusterSettingsOf(state).archiveLagMsMax,
  };
}

/** The age limit when `backup.ageMsMax` is `auto`. It allows a schedule to miss one backup. */
function automaticAgeMsMax(last: LastBackup | null): number {
  if (last === null) return 0;
  return last.everyMs === 0 ? UNSCHEDULED_AGE_MS_MAX : Math.max(SCHEDULED_AGE_MS_MIN, 2.5 * last.everyMs);
}

function entryOf({ settings }: MetaState, name: string): unknown {
  const entry = settings.find((setting) => setting.name === name);
  return entry === undefined ? null : JSON.parse(entry.value);
}
