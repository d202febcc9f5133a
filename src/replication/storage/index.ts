/** The Raft logs of all groups, and checkpoint files. See docs/internals/formats.md for the on-disk formats. */
export type * from './api.js';
export { openCheckpoints, SNAPSHOTS_FAILED_HELP } from './checkpoints/checkpoints.js';
export { BufferedColdStore } from './buffered-cold-store.js';
export { DataDirectory } from './data-directory.js';
export { StorageError } from './errors.js';
export { checkFormat } from './format-file.js';
export { powerLossOf } from './log/power-loss.js';
export { openLogStore } from './log/open-log-store.js';
export { readSecretFile, writeSecretFile } from './secret-file.js';
export { encryptColdDisk } from './encryption/encrypted-stores.js';
export { readKeyring, withoutKeyChange, type Keyring, type OldFiles } from './encryption/keyring.js';
