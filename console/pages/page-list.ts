/** All pages, in the order of the menu. A user sees those for which it has the right. */
import type { VNode } from 'preact';

import type { IconName } from '../parts/icon.js';
import { ApiPage } from './api.js';
import { ClientsPage } from './clients.js';
import { EventsPage } from './events.js';
import { HeatPage } from './heat.js';
import { HotKeysPage } from './hot-keys.js';
import { KeysPage } from './keys.js';
import { MovesPage } from './moves.js';
import { NodesPage } from './nodes.js';
import { OverviewPage } from './overview.js';
import { SettingsPage } from './settings.js';
import { ShardsPage } from './shards.js';
import { SlowCommandsPage } from './slow-commands.js';
import { TransactionsPage } from './transactions.js';
import { UsersPage } from './users.js';

export interface Page {
  /** Its name in the address, and its icon. */
  readonly id: IconName;
  readonly title: string;
  readonly section: string;
  /** The key that leads to it, after `g`. */
  readonly letter: string;
  readonly right?: string;
  readonly View: () => VNode;
}

export const PAGES: readonly Page[] = [
  {
    id: 'overview',
    title: 'Overview',
    section: 'Cluster',
    letter: 'o',
    right: 'quorate|status',
    View: OverviewPage,
  },
  { id: 'nodes', title: 'Nodes', section: 'Cluster', letter: 'n', right: 'quorate|status', View: NodesPage },
  {
    id: 'shards',
    title: 'Shards',
    section: 'Cluster',
    letter: 's',
    right: 'quorate|status',
    View: ShardsPage,
  },
  { id: 'moves', title: 'Moves', section: 'Cluster', letter: 'm', right: 'quorate|status', View: MovesPage },
  {
    id: 'events',
    title: 'Events',
    section: 'Cluster',
    letter: 'e',
    right: 'quorate|events',
    View: EventsPage,
  },
  { id: 'keys', title: 'Keys', section: 'Data', letter: 'k', right: 'get', View: KeysPage },
  {
    id: 'hot',
    title: 'Hot and big keys',
    section: 'Data',
    letter: 'b',
    right: 'quorate|metrics',
    View: HotKeysPage,
  },
  { id: 'heat', title: 'Heat map', section: 'Data', letter: 'h', right: 'quorate|metrics', View: HeatPage },
  {
    id: 'slow',
    title: 'Slow commands',
    section: 'Data',
    letter: 'l',
    right: 'client|list',
    View: SlowCommandsPage,
  },
  {
    id: 'transactions',
    title: 'Transactions',
    section: 'Data',
    letter: 'x',
    right: 'quorate|metrics',
    View: TransactionsPage,
  },
  { id: 'clients', title: 'Clients', section: 'Data', letter: 'c', right: 'client|list', View: ClientsPage },
  {
    id: 'settings',
    title: 'Settings',
    section: 'Manage',
    letter: ',',
    right: 'config|get',
    View: SettingsPage,
  },
  { id: 'users', title: 'Users', section: 'Manage', letter: 'u', right: 'acl|list', View: UsersPage },
  { id: 'api', title: 'API', section: 'Manage', letter: 'a', View: ApiPage },
];
