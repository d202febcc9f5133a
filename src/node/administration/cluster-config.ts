/** Answers `config` calls: reads and changes settings of the cluster through the meta group, so the answers are linearizable. */
import { encodeMetaState, type MetaState } from '../../meta/index.js';
import type { ConfigRequest, ConfigResponse, ControlFailure } from '../../ports/index.js';
import {
  CLUSTER_SETTING_NAMES,
  CLUSTER_SETTINGS,
  isClusterSettingName,
  readClusterSetting,
  RULE_SETTING,
  unknownSetting,
  type ClusterSettingName,
} from '../../settings/index.js';
import type { ClusterNode } from '../cluster-node.js';
import { answerRuleConfig } from './rule-config.js';

type Reply = (failure: ControlFailure | null, response: ConfigResponse | null) => void;

export function answerConfig(clusterNode: ClusterNode, request: ConfigRequest, reply: Reply): void {
  const { action, name, expected = '' } = request;
  if (name.startsWith(RULE_SETTING)) return answerRuleConfig(clusterNode, request, reply);
  const done = (failure: ControlFailure | null, state: MetaState | null): void => {
    if (state === null) {
      reply(failure, null);
      return;
    }
    clusterNode.view.update(state);
    const wanted =
      action === 'list' ? CLUSTER_SETTING_NAMES : CLUSTER_SETTING_NAMES.filter((n) => n === name);
    reply(null, { settings: wanted.map((n) => rowOf(n, state)), state: encodeMetaState(state) });
  };
  if (action !== 'list' && !isClusterSettingName(name)) {
    reply({ code: 'INVALID_ARGUMENT', message: unknownSetting(name) }, null);
    return;
  }
  if (action === 'set') {
    const read = readClusterSetting(name, request.value);
    if (!read.ok) reply({ code: 'INVALID_ARGUMENT', message: read.problem }, null);
    else
      clusterNode.meta.set(
        name,
        read.value,
        (failure, outcome) => done(failure, outcome?.state ?? null),
        expected,
      );
  } else if (action === 'reset') {
    clusterNode.meta.set(name, '', (failure, outcome) => done(failure, outcome?.state ?? null));
  } else {
    clusterNode.meta.read((failure, outcome) => done(failure, outcome?.state ?? null));
  }
}

function rowOf(name: ClusterSettingName, state: MetaState): ConfigResponse['settings'][number] {
  const { accepts, help, fallback } = CLUSTER_SETTINGS[name];
  const kept = state.settings.find((setting) => setting.name === name);
  // The default number of replicas was chosen when the cluster was founded.
  const value = kept?.value ?? (name === 'replicas' ? String(state.replicas) : fallback);
  return { name, value, isDefault: kept === undefined, accepts, help };
}
