/** The settings of the cluster, its rules by prefix, and its version. */
import type { VNode } from 'preact';

import { administer, may, type ResponseOf } from '../data/api.js';
import { sentence } from '../data/format.js';
import { useFollowed } from '../data/live.js';
import { Badge, Card, Facts, Loaded, Notice } from '../parts/basics.js';
import { ask } from '../parts/dialog.js';
import { Table } from '../parts/table.js';

type Setting = ResponseOf<'config'>['settings'][number];

const RULE = 'rule:';
const EVICTS = 'With a lower limit, what the nodes hold beyond it is evicted.';
/** The settings of which the command line asks, too: a change may delete data. */
const LOSSES: Readonly<Record<string, string>> = {
  replicas: 'With a lower number, each shard keeps only so many of its copies, and drops the others.',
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
    ? 'the rules are changed'
    : `the setting ${name} is ${settings[0]?.value || 'empty'} now`;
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
      fields: [{ name: 'value', label: 'Value', value, hint: `It accepts ${accepts}.` }],
      confirm: 'Change',
      run: (valueOf) => change('set', name, valueOf('value')),
    });
  const reset = (): void =>
    ask({
      ...common,
      title: `Set ${name} back to its default?`,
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
  return (
    <Card title="Settings of the cluster" hint="A change is in force on every node, without a restart.">
      <Loaded from={useFollowed<ResponseOf<'config'>>('config/list')}>
        {({ settings }) => (
          <Table
            rows={settings}
            keyOf={({ name }) => name}
            empty="There are no settings."
            filter="Filter by name or meaning"
            columns={[
              {
                title: 'Name',
                value: ({ name }) => name,
                show: ({ name }) => <span class="code">{name}</span>,
              },
              {
                title: 'Value',
                value: ({ value }) => value,
                show: ({ value, isDefault }) => (
                  <>
                    <span class="code clipped short" title={value}>
                      {value}
                    </span>{' '}
                    {!isDefault && <Badge tone="busy">changed</Badge>}
                  </>
                ),
              },
              {
                title: 'Meaning',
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
      title: rule ? 'Change a rule' : 'A new rule',
      body: (
        <Notice tone="warning">
          A rule also holds for the keys that exist. They may expire or be evicted by it.
        </Notice>
      ),
      fields: [
        {
          name: 'pattern',
          label: 'Keys',
          value: rule?.name.slice(RULE.length) ?? '',
          hint: 'A prefix and a star, such as session:*',
        },
        {
          name: 'rule',
          label: 'Rule',
          value: rule?.value ?? '',
          hint: 'Such as ttl=30m max-memory=1gb evict=never',
        },
      ],
      confirm: 'Set the rule',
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
    <Card title="Rules by prefix" actions={mayChange && <button onClick={() => edit()}>New rule</button>}>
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
      body: <p>After that, no node can go back to a build that does not know this version.</p>,
      confirm: 'Finish the upgrade',
      isDangerous: true,
      run: async () =>
        `the cluster version is ${(await administer<'upgrade'>('upgrade/finish', {})).clusterVersion}`,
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
              'In force': clusterVersion,
              'Newest known': target,
              'Nodes that know it': `${nodes.filter(({ versions }) => versions.max >= target).length} of ${nodes.length}`,
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}
