/** Authentication, authorization and the audit trail (docs/design/security.md#users). */
export { AccessControl, credentialsOf, type Credentials, type LoginRejection } from './access-control.js';
export type { Denial } from './acl-log.js';
export { ACTIONS } from './actions.js';
export { ADMIN_DETAILS_LENGTH_MAX, auditedKeysOf, AuditTrail, type AuditEvent } from './audit-trail.js';
export {
  isChannelRule,
  isCommandRule,
  isKeyRule,
  KeyUse,
  Permissions,
  type Action,
} from '../../shard/kv/acl/index.js';
export { TokenBucket, type Client, type Login, type Principal } from './principal.js';
export {
  ADMIN_USER,
  BUILT_IN_ROLES,
  DATA_COMMANDS,
  DEFAULT_USER,
  NO_USERS,
  otherGrantsOf,
  TOKEN_PREFIX,
  USER_TABLE,
  usersOf,
  type User,
  type UserTable,
} from './user-table.js';
export { auditedRule, describeUser, hideSecret, UNMATCHED_PARENTHESIS } from './user-rules.js';
export { changeTable, firstTable, type UserChange } from './table-changes.js';
export { handlesAllKeys, visiblePlacements } from './visible-placements.js';
