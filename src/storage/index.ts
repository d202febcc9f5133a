/**
 * Level 3: the Raft logs of all groups in an ordered store, and checkpoint files. docs/formats.md describes the
 * bytes.
 */
export type * from './api.js';
export { openCheckpoints, SNAPSHOTS_FAILED_HELP, type CheckpointDeps } from './checkpoints/checkpoints.js';
export { BufferedColdStore } from './cold/buffered-cold-store.js';
export { DiskGuard, type DiskGuardDeps, type DiskState } from './disk-guard.js';
export { StorageError, type StorageErrorCode } from './errors.js';
export { FolderGuard, type FolderGuardDeps } from './folder-guard.js';
export { checkFormat, FORMAT_NUMBER, raiseFormat } from './format-file.js';
export { powerLossOf } from './log/power-loss.js';
export { openLogStore, type LogStoreDeps } from './log/open-log-store.js';
export { readSecretFile, writeSecretFile } from './secret-file.js';
