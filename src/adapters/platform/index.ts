/**
 * Everything that differs between Linux, macOS and Windows (docs/design/cluster.md#platforms). This is a separate
 * `adapters` entry point, because the program needs it before the rest of its code is loaded.
 */
export { makeDirectory, syncFile, writeFiles } from './durable-files.js';
export {
  flushDriveCache,
  HAS_FILE_OWNERS,
  readBootId,
  REMOVE_RECURSIVELY,
  retryWhileInUse,
  SYNCED_WRITES_FLAG,
  syncDirectory,
  userConfigDirectory,
} from './files.js';
export {
  CAN_LIST_PROCESSES,
  DETACHED,
  hasCrashed,
  listProcesses,
  quoteArgument,
  RELOAD_SIGNAL,
  requestStop,
  SHARING_OUTPUT,
  STOP_SIGNALS,
} from './processes.js';
