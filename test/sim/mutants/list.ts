/** All mutants. */
import { COMPARISON_MUTANTS } from './comparison-mutants.js';
import { COORDINATOR_MUTANTS } from './coordinator-mutants.js';
import { CORE_MUTANTS } from './core-mutants.js';
import { DISK_MUTANTS } from './disk-mutants.js';
import { DRAIN_MUTANTS } from './drain-mutants.js';
import { FEED_MUTANTS } from './feed-mutants.js';
import { GROUP_MUTANTS } from './group-mutants.js';
import { SLOT_MIGRATION_MUTANTS } from './slot-migration-mutants.js';
import { LEASE_MUTANTS } from './lease-mutants.js';
import { LIFECYCLE_MUTANTS } from './lifecycle-mutants.js';
import { LOCAL_READ_MUTANTS } from './local-read-mutants.js';
import type { Mutant } from './mutant.js';
import { NEIGHBOR_MUTANTS } from './neighbor-mutants.js';
import { NODE_MUTANTS } from './node-mutants.js';
import { ORDER_MUTANTS } from './order-mutants.js';
import { PROXY_MUTANTS } from './proxy-mutants.js';
import { RESUMABLE_MUTANTS } from './resumable-mutants.js';
import { SCRIPT_MUTANTS } from './script-mutants.js';
import { LOADER_MUTANTS } from './loader-mutants.js';
import { SDK_MUTANTS } from './sdk-mutants.js';
import { SUBSCRIBER_MUTANTS } from './subscriber-mutants.js';
import { TIER_MUTANTS } from './tier-mutants.js';
import { TRANSACTION_MUTANTS } from './transaction-mutants.js';
import { UPGRADE_MUTANTS } from './upgrade-mutants.js';
import { WAIT_MUTANTS } from './wait-mutants.js';
import { WATCH_MUTANTS } from './watch-mutants.js';
import { WITNESS_MUTANTS } from './witness-mutants.js';
import { WORK_MUTANTS } from './work-mutants.js';

export const MUTANTS: readonly Mutant[] = [
  ...CORE_MUTANTS,
  ...LEASE_MUTANTS,
  ...LIFECYCLE_MUTANTS,
  ...COMPARISON_MUTANTS,
  ...COORDINATOR_MUTANTS,
  ...DISK_MUTANTS,
  ...DRAIN_MUTANTS,
  ...GROUP_MUTANTS,
  ...SLOT_MIGRATION_MUTANTS,
  ...LOCAL_READ_MUTANTS,
  ...NEIGHBOR_MUTANTS,
  ...NODE_MUTANTS,
  ...FEED_MUTANTS,
  ...ORDER_MUTANTS,
  ...PROXY_MUTANTS,
  ...RESUMABLE_MUTANTS,
  ...SCRIPT_MUTANTS,
  ...SDK_MUTANTS,
  ...LOADER_MUTANTS,
  ...SUBSCRIBER_MUTANTS,
  ...TIER_MUTANTS,
  ...TRANSACTION_MUTANTS,
  ...UPGRADE_MUTANTS,
  ...WAIT_MUTANTS,
  ...WATCH_MUTANTS,
  ...WITNESS_MUTANTS,
  ...WORK_MUTANTS,
];
