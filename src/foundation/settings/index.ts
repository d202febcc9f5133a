/** Node settings and cluster settings. */
export * from './schema.js';
export {
  addressSchema,
  describeRespListener,
  RESP_ROUTINGS,
  type ClientAuth,
  type RespListener,
  type RespRouting,
} from './listeners.js';
export * from './names.js';
export * from './cluster-settings.js';
export * from './declared.js';
export * from './evicted-prefixes.js';
export * from './leader-zones.js';
export * from './plain-prefixes.js';
export { applyOverrides, copySettings, isOverrideName, overrideConflict } from './overrides.js';
export { RESTART_REASONS } from './restart-reasons.js';
export { REMEMBERED, REMEMBERED_IF_STRICTER } from './stored-flags.js';
export * from './rules/index.js';
export {
  importReasonOf,
  isMetricsPrefix,
  isWholeImport,
  parseNetworks,
  parseReadOnly,
  READ_ONLY_REASON_LENGTH_MAX,
  readKeyspaceEvents,
  readOnlyText,
  wantsKeyspaceEvents,
  type AuditRule,
  type ReadOnlySetting,
} from './cluster-values.js';
export { isLabels, weightInHundredths } from './schema.js';
export {
  checkMemory,
  clientCeilingBytes,
  connectionRoom,
  defaultMemoryMax,
  feedBytesMax,
  inMemoryLogBytes,
  memoryPlan,
  residentBytesBound,
  tailBytesMax,
  availableBytesFor,
  workMemoryRoom,
  type ConnectionRoom,
  type MemoryPlan,
} from './memory.js';
export {
  dataDirectoryOf,
  describeSettings,
  hasStoredSettings,
  loadSettings,
  withoutSecrets,
  type DescribedSetting,
  type LoadedSettings,
  type LoadResult,
  type SettingOrigin,
  type SettingsSources,
  type SettingsText,
} from './load.js';
export * from './addresses.js';
export { tlsOfListener, tlsOfResp, type ListenerTls, type TlsListenerName } from './addresses.js';
export { flattenSettings } from './values.js';
export * from './processes.js';
