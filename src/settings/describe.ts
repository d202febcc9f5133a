/** Settings as lines of a quorate.yaml, with the origin of each value, for `--print-config`. */
import { stringify } from 'yaml';

import type { LoadedSettings, SettingOrigin } from './load.js';
import { environmentVariableOf, flagOf, SETTING_NAMES, type SettingName } from './names.js';
import { describeRespListener } from './listeners/resp-listeners.js';
import { settingOf } from './values.js';

export interface DescribedSetting {
  readonly name: SettingName;
  readonly value: unknown;
  readonly origin: SettingOrigin;
  /** `name: value`, as the file takes it. */
  readonly yaml: string;
  /** The origin in words, with the name of the flag or variable. */
  readonly givenBy: string;
}

export function describeSettings({ settings, origins }: LoadedSettings): DescribedSetting[] {
  return SETTING_NAMES.map((name) => {
    const value = name === 'resp' ? settings.resp.map(describeRespListener) : settingOf(settings, name);
    const origin = origins.get(name) ?? 'default';
    const text = stringify(value, { collectionStyle: 'flow', lineWidth: 0 }).trim();
    return { name, value, origin, yaml: `${name}: ${text}`, givenBy: describeOrigin(name, origin) };
  });
}

function describeOrigin(name: SettingName, origin: SettingOrigin): string {
  switch (origin) {
    case 'flag':
      return `flag --${flagOf(name)}`;
    case 'environment':
      return `environment ${environmentVariableOf(name)}`;
    case 'stored':
      return 'stored in the data directory';
    case 'opentelemetry':
      return 'environment OTEL_EXPORTER_OTLP_*';
    case 'derived':
      return 'derived from grpc';
    case 'file':
    case 'default':
      return origin;
  }
}
