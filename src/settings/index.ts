/** Level 1: settings of a node, and of the cluster. */
export * from './schema.js';
export { addressSchema } from './listeners/address-schema.js';
export { describeRespListener, RESP_ROUTINGS } from './listeners/resp-listeners.js';
export type { RespListener, RespRouting } from './listeners/resp-listeners.js';
export * from './names.js';
export * from './cluster-settings.js';
export * from './rules/index.js';
export { readKeyspaceEvents, wantsKeyspaceEvents } from './keyspace-events.js';
export {
  parseReadOnly,
  READ_ONLY_REASON_LENGTH_MAX,
  readOnlyText,
  type ReadOnlySetting,
} from './read-only.js';
export { isLabels, weightInHundredths } from './labels.js';
export { feedBytesMax, memoryPlan, tailBytesMax, type MemoryPlan } from './memory-plan.js';
export { checkMemory, defaultMemoryMax } from './machine-memory.js';
export { describeByteSize, describeDurationMs, parseByteSize, parseDurationMs } from './units.js';
export { describeSettings, type DescribedSetting } from './describe.js';
export * from './addresses.js';
export {
  tlsOfListener,
  tlsOfResp,
  type ListenerTls,
  type TlsListenerName,
} from './listeners/listener-tls.js';
export type { ClientAuth } from './listeners/tls-override.js';
export { dataFolderOf, hasStoredSettings, loadSettings } from './load.js';
export type { LoadedSettings, LoadResult, SettingOrigin, SettingsSources, SettingsText } from './load.js';
export { parseNetworks, type AuditRule } from './access-settings.js';
export { flattenSettings } from './values.js';
export * from './processes.js';
