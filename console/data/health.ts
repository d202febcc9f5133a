/** The cluster's health as every page shows it: the doctor's verdict, unless there is newer or worse news. */
import type { Finding } from '../../src/operations/findings/finding.js';
import type { Verdict } from '../../src/operations/verdict.js';
import { may, type ResponseOf } from './api.js';
import { Cell, useCell } from './cell.js';
import { streamProblem, useFollowed, type Followed, type Load } from './live.js';
import { useOutage } from './outage.js';

/** The checks of `quorate doctor` read all metrics of every node, so with more nodes than this they only run on request. */
const DOCTOR_NODES_MAX = 50;

/** The response of `/v1/doctor`. */
export type Examination = Verdict & { readonly findings: readonly Finding[] };

/** Whether the user has asked for the checks in a large cluster. */
export const isCheckRequested = new Cell(false);

export interface DoctorState {
  readonly doctor: Followed<Examination>;
  /** Why the doctor doesn't run, or an empty string if it does. */
  readonly whyUnchecked: string;
  readonly isLarge: boolean;
}

export function useDoctor(): DoctorState {
  const missing = ['quorate|status', 'quorate|metrics'].find((permission) => !may(permission));
  const { data: load, error } = useFollowed<Load>(may('quorate|metrics') ? 'load' : null);
  const nodeCount = (load?.nodes.length ?? 0) + (load?.silent.length ?? 0);
  const isLarge = nodeCount > DOCTOR_NODES_MAX;
  const isRequested = useCell(isCheckRequested);
  const whyUnchecked =
    missing !== undefined
      ? `the checks need the permission +${missing}`
      : isLarge && !isRequested
        ? 'in a cluster of this size, the checks run only on request'
        : (error?.message ?? '');
  return {
    doctor: useFollowed<Examination>(whyUnchecked === '' && nodeCount > 0 ? 'doctor' : null),
    whyUnchecked,
    isLarge,
  };
}

export interface Health {
  /** With `disconnected`, the console has no news. With `unchecked`, the doctor doesn't run. */
  readonly state: Verdict['health'] | 'checking' | 'unchecked' | 'disconnected';
  readonly headline: string;
  /** What is wrong and what to do about it, most severe first. */
  readonly problems: readonly (Pick<Finding, 'what' | 'next'> & Partial<Pick<Finding, 'kind' | 'commands'>>)[];
}

export function useHealth(): Health {
  const { doctor, whyUnchecked } = useDoctor();
  const { data: cluster, error } = useFollowed<ResponseOf<'cluster'>>(
    may('quorate|status') ? 'cluster' : null,
  );
  const { data: load } = useFollowed<Load>(may('quorate|metrics') ? 'load' : null);
  const outage = useOutage();
  const what = useCell(streamProblem);
  if (what !== '') {
    const next = 'the console will keep reconnecting. You can also open the console on any other node';
    return {
      state: 'disconnected',
      headline: 'Health unknown: not connected',
      problems: [{ what: `${what}. This is the last known state`, next }],
    };
  }
  if (outage !== null)
    return {
      state: 'failing',
      headline: outage.headline,
      problems: [{ what: outage.effect, next: outage.next, kind: 'node_down' }],
    };
  if (whyUnchecked !== '')
    return { state: 'unchecked', headline: `Health unknown: ${whyUnchecked}`, problems: [] };
  if (doctor.error !== undefined)
    return { state: 'unknown', headline: `Health unknown: ${doctor.error.message}`, problems: [] };
  // The verdict is refreshed less often than the nodes, and takes longer while one of them hangs.
  const isNodeMissing =
    (load?.silent.length ?? 0) > 0 ||
    cluster?.nodes.some(({ state, isAlive }) => state !== 'removed' && !isAlive) === true;
  if (
    doctor.data === undefined ||
    (doctor.data.health === 'healthy' && (isNodeMissing || error !== undefined))
  )
    return { state: 'checking', headline: 'Checking the cluster…', problems: [] };
  const { health, headline, findings } = doctor.data;
  return { state: health, headline, problems: findings.filter(({ severity }) => severity !== 'notice') };
}
