/** The console's line icons, drawn on a 24 by 24 grid. */
import type { VNode } from 'preact';

const PATHS = {
  overview: 'M3 12h4l3-8 4 16 3-8h4',
  nodes: 'M4 4h16v7H4zM4 13h16v7H4zM8 7.5h.01M8 16.5h.01',
  shards: 'M4 4h7v7H4zM13 4h7v7h-7zM4 13h7v7H4zM13 13h7v7h-7z',
  heat: 'M4 20V10M9.3 20V4M14.7 20v-7M20 20V8',
  moves: 'M4 8h15M15 4l4 4-4 4M20 16H5M9 12l-4 4 4 4',
  keys: 'M11 12a4 4 0 1 0-8 0 4 4 0 0 0 8 0h10v4M17 12v3',
  prompt: 'M4 6l6 6-6 6M13 18h7',
  prefixes: 'M4 5h16M4 12h11M4 19h6',
  menu: 'M4 6h16M4 12h16M4 18h16',
  chevron: 'M9 6l6 6-6 6',
  hot: 'M12 3c1 4 6 6 6 12a6 6 0 0 1-12 0c0-2 1-4 3-5 0 2 1 3 2 3 1-3-1-6 1-10z',
  slow: 'M20 13a8 8 0 1 0-16 0 8 8 0 0 0 16 0M12 9v4l3 2M10 2h4',
  transactions: 'M5 11h14v9H5zM8 11V8a4 4 0 0 1 8 0v3M12 14.5v2',
  clients: 'M4 5h16v11H4zM9 20h6M12 16v4',
  events: 'M9 6h11M9 12h11M9 18h11M4.5 6h.01M4.5 12h.01M4.5 18h.01',
  settings: 'M4 7h9M17 7h3M4 17h3M11 17h9M17 7a2 2 0 1 0-4 0 2 2 0 0 0 4 0M11 17a2 2 0 1 0-4 0 2 2 0 0 0 4 0',
  users: 'M16 8a4 4 0 1 0-8 0 4 4 0 0 0 8 0M4 21c0-4 4-6 8-6s8 2 8 6',
  api: 'M8 7l-5 5 5 5M16 7l5 5-5 5M13.5 5l-3 14',
  good: 'M21 12a9 9 0 1 0-18 0 9 9 0 0 0 18 0M8 12.5l3 3 5-6.5',
  warning: 'M12 4l9.5 16h-19zM12 10v4M12 17h.01',
  theme: 'M20 14a8 8 0 1 1-10-10 7 7 0 0 0 10 10z',
  keyboard: 'M3 6h18v12H3zM7 10h.01M12 10h.01M17 10h.01M8 14h8',
  leave: 'M10 4H5v16h5M10 12h10M16 8l4 4-4 4',
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }): VNode {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
