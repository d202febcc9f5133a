/** Level 10 (see docs/architecture.md): the calls that change a cluster, back it up, and manage its users. */
export { CallLogins } from './access/call-logins.js';
export { hideKeys, permissionFor } from './access/call-permissions.js';
export { NodeAccess } from './access/node-access.js';
export { isUserTable, UserAdministration } from './access/user-administration.js';
export { Administration } from './administration.js';
export { BackupService } from './backup/backup-service.js';
export { HoldService } from './backup/hold-service.js';
export { RestoreService } from './backup/restore-service.js';
export { NODE_ONLY_CALLS, atClientsPort, withCallLog } from './call-filters.js';
export { handleConfig, handleUpgrade } from './cluster-config.js';
export { Coordination } from './coordination.js';
export { PlacementChanges } from './placement-changes.js';
export { RedisOperations } from './redis-operations.js';
export { SelfDrain, SelfRemoval } from './self-removal.js';
export { askSlotUsage, ratioOf } from './slot-migration-calls.js';
export { describeRisks, findStopRisks, handleCanStop, type StopRisks } from './stop-check.js';
