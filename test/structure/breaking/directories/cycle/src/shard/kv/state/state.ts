export { feed as state } from '../feed/feed.js';
