/** Shows and changes the cluster's settings, prefix rules and version. */
import type { VNode } from 'preact';

import { administer, may, type ResponseOf } from '../data/api.js';
import { sentence } from '../data/format.js';
import { useFollowed } from '../data/live.js';
import { usePlace } from '../data/place.js';
import { withUnit } from '../data/setting-units.js';
import { Badge, Card, Facts, Loaded, Notice } from '../parts/basics.js';
import { ask } from '../parts/dialog.js';
import { Table } from '../parts/table.js';

type Setting = ResponseOf<'config'>['settings'][number];

const RULE = 'rule:';
const EVICTS = 'If you lower the limit, nodes evict the data that exceeds it.';
/** Changing these settings can delete data, so the dialog shows a warning. The CLI also asks for confirmation. */
const LOSSES: Readonly<Record<string, string>> = {
  replicas: 'If you lower this number, each shard deletes its extra replicas.',
  'memory.max': EVICTS,
  'memory.maxItems': EVICTS,
};

export function SettingsPage(): VNode {
  return (
    <>
      <Settings />
      <div class="columns">
        <Rules />
        {may('quorate|status') && <Version />}
      </div>
    </>
  );
}

async function change(action: 'set' | 'reset', name: string, value = ''): Promise<string> {
  const { settings } = await administer<'config'>(`config/${action}`, { name, value });
  return name.startsWith(RULE)
    ? 'rules updated'
    : `the setting ${name} is now ${withUnit(name, settings[0]?.value ?? '') || 'empty'}`;
}

function SettingActions({
  setting: { name, value, accepts, help, isDefault },
}: {
  setting: Setting;
}): VNode | null {
  if (!may('config|set')) return null;
  const loss = LOSSES[name];
  const common = {
    body: (
      <>
        <p>{sentence(help)}.</p>
        {loss && <Notice tone="warning">{loss}</Notice>}
      </>
    ),
    isDangerous: loss !== undefined,
  };
  const edit = (): void =>
    ask({
      ...common,
      title: `Change ${name}`,
      fields: [{ name: 'value', label: 'Value', value, hint: `Accepted values: ${accepts}.` }],
      confirm: 'Change',
      run: (valueOf) => change('set', name, valueOf('value')),
    });
  const reset = (): void =>
    ask({
      ...common,
      title: `Reset ${name} to its default?`,
      confirm: 'Reset',
      run: () => change('reset', name),
    });
  return (
    <div class="actions">
      {!isDefault && (
        <button onClick={reset} aria-label={`Reset ${name}`}>
          Reset
        </button>
      )}
      <button onClick={edit} aria-label={`Change ${name}`}>
        Change
      </button>
    </div>
  );
}

function Settings(): VNode {
  const words = usePlace().parameters.get('filter') ?? '';
  return (
    <Card title="Cluster settings" hint="Changes take effect on all nodes without a restart.">
      <Loaded from={useFollowed<ResponseOf<'config'>>('config/list')}>
        {({ settings }) => (
          <Table
            key={words}
            initialWords={words}
            rows={settings}
            keyOf={({ name }) => name}
            empty="There are no settings."
            filter="Filter by name or description"
            columns={[
              {
                title: 'Name',
                value: ({ name }) => name,
                show: ({ name }) => <span class="code">{name}</span>,
              },
              {
                title: 'Value',
                value: ({ value }) => value,
                show: ({ name, value, isDefault }) => (
                  <>
                    <span class="setting" title={`Stored as ${value}`}>
                      {withUnit(name, value)}
                    </span>{' '}
                    {!isDefault && <Badge tone="busy">changed</Badge>}
                  </>
                ),
              },
              {
                title: 'Description',
                isWide: true,
                value: ({ help }) => help,
                show: ({ help }) => <span class="muted">{sentence(help)}</span>,
              },
              { title: '', show: (setting) => <SettingActions setting={setting} /> },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Rules(): VNode {
  const edit = (rule?: Setting): void =>
    ask({
      title: rule ? 'Change rule' : 'New rule',
      body: (
        <Notice tone="warning">
          Rules also apply to existing keys, which may expire or be evicted as a result.
        </Notice>
      ),
      fields: [
        {
          name: 'pattern',
          label: 'Keys',
          value: rule?.name.slice(RULE.length) ?? '',
          hint: 'A prefix followed by *, such as session:*',
        },
        {
          name: 'rule',
          label: 'Rule',
          value: rule?.value ?? '',
          hint: 'For example: ttl=30m max-memory=1gb evict=never compress=off',
        },
      ],
      confirm: 'Save rule',
      isDangerous: true,
      run: (valueOf) => change('set', RULE + valueOf('pattern'), valueOf('rule')),
    });
  const remove = ({ name }: Setting): void =>
    ask({
      title: `Remove the rule for ${name.slice(RULE.length)}?`,
      confirm: 'Remove',
      run: () => change('reset', name),
    });
  const mayChange = may('acl|setuser');
  return (
    <Card title="Prefix rules" actions={mayChange && <button onClick={() => edit()}>New rule</button>}>
      <Loaded from={useFollowed<ResponseOf<'config'>>(`config/list?name=${RULE}`)}>
        {({ settings }) => (
          <Table
            rows={settings}
            keyOf={({ name }) => name}
            empty="There are no rules."
            columns={[
              { title: 'Keys', show: ({ name }) => <span class="code">{name.slice(RULE.length)}</span> },
              { title: 'Rule', isWide: true, show: ({ value }) => value },
              {
                title: '',
                show: (rule) =>
                  mayChange && (
                    <div class="actions">
                      <button onClick={() => edit(rule)}>Change</button>
                      <button onClick={() => remove(rule)}>Remove</button>
                    </div>
                  ),
              },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function Version(): VNode {
  const upgrade = useFollowed<ResponseOf<'upgrade'>>('upgrade/status');
  const { clusterVersion = 0, target = 0 } = upgrade.data ?? {};
  const finish = (): void =>
    ask({
      title: `Raise the cluster version to ${target}?`,
      body: <p>Afterward, you can't downgrade a node to a release that doesn't support this version.</p>,
      confirm: 'Finish the upgrade',
      isDangerous: true,
      run: async () =>
        `the cluster version is now ${(await administer<'upgrade'>('upgrade/finish', {})).clusterVersion}`,
    });
  return (
    <Card
      title="Cluster version"
      actions={
        target > clusterVersion &&
        may('quorate|upgrade') && <button onClick={finish}>Finish the upgrade</button>
      }
    >
      <Loaded from={upgrade}>
        {({ nodes }) => (
          <Facts
            rows={{
              Current: clusterVersion,
              'Latest available': target,
              'Nodes that support the latest version': `${nodes.filter(({ versions }) => versions.max >= target).length} of ${nodes.length}`,
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}
