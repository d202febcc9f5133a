/** The calls that change a cluster, back it up, and manage its users. */
export { CallLogins } from './access/call-logins.js';
export { permissionFor } from './access/call-permissions.js';
export type { Privacy } from './access/local-servers.js';
export { NodeAccess } from './access/node-access.js';
export { catchUpOnUsers, handleGetState } from './access/user-catch-up.js';
export { NODE_ONLY_CALLS, atClientsPort, withCallLog } from './call-filters.js';
export { createAdmin, type AdminParts } from './create-admin.js';
export { describeRisks, findStopRisks, type StopRisks } from './stop-check.js';
