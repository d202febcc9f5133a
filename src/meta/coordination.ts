/**
 * The coordinator's part of the meta group's state: what nodes reported at their start, and plans.
 *
 *   u32 count | profile… | u32 next plan id | u32 count | plan…       (plans.ts)
 *   profile: u32 node | u32 weight | u64 boot number | string16 nonce | u32 count | string16 label…
 */
import {
  LABELS_MAX,
  type ByteReader,
  type ByteWriter,
  type NodeId,
  type StartProfile,
} from '../base/index.js';
import { decodePlan, encodePlan, listOf, type Plan } from './plans.js';

/** What a node reported at its last start. */
export interface NodeProfile extends StartProfile {
  readonly node: NodeId;
}

export interface CoordinationState {
  /** Ascending by node. A node that reported nothing has none. */
  readonly profiles: readonly NodeProfile[];
  readonly nextPlanId: number;
  /** Ascending by id: all plans that have not ended, and the last ones that have. */
  readonly plans: readonly Plan[];
}

export const NO_COORDINATION: CoordinationState = { profiles: [], nextPlanId: 1, plans: [] };

const PROFILES_MAX = 65_536;
const PLANS_MAX = 65_536;

export function encodeCoordination(w: ByteWriter, state: CoordinationState): void {
  w.u32(state.profiles.length);
  for (const profile of state.profiles) {
    w.u32(profile.node);
    encodeProfile(w, profile);
  }
  w.u32(state.nextPlanId);
  w.u32(state.plans.length);
  for (const plan of state.plans) encodePlan(w, plan);
}

export function decodeCoordination(r: ByteReader): CoordinationState {
  const profiles = listOf(r, PROFILES_MAX, () => ({ node: r.u32(), ...decodeProfile(r) }));
  const nextPlanId = r.u32();
  return { profiles, nextPlanId, plans: listOf(r, PLANS_MAX, () => decodePlan(r)) };
}

export function encodeProfile(w: ByteWriter, profile: StartProfile): void {
  w.u32(profile.weight);
  w.u64(profile.bootNumber);
  w.string16(profile.nonce);
  w.u32(profile.labels.length);
  for (const label of profile.labels) w.string16(label);
}

export function decodeProfile(r: ByteReader): StartProfile {
  const [weight, bootNumber, nonce] = [r.u32(), r.u64(), r.string16()];
  return { weight, bootNumber, nonce, labels: listOf(r, LABELS_MAX, () => r.string16()) };
}
