/**
 * Generates `src/foundation/settings/flags/defaults.ts`, so that `--help` can show defaults without loading the schema.
 */
import { nodeSettingsSchema, OPERATOR_SETTING_NAMES } from '../../src/foundation/settings/index.js';

export function flagDefaults(): string {
  const defaults = nodeSettingsSchema.parse({});
  const lines = OPERATOR_SETTING_NAMES.flatMap((name) => {
    let value: unknown = defaults;
    for (const part of name.split('.')) value = (value as Record<string, unknown>)[part];
    const isPlain = value === true || typeof value === 'number' || (typeof value === 'string' && value !== '');
    return isPlain ? [`  ${name.includes('.') ? `'${name}'` : name}: '${value}',`] : [];
  });
  return `/** Generated from the schema by \`npm run docs\`: the defaults that \`quorate server --help\` shows. */
import type { SettingName } from '../names.js';

export const FLAG_DEFAULTS: Readonly<Partial<Record<SettingName, string>>> = {
${lines.join('\n')}
};
`;
}
