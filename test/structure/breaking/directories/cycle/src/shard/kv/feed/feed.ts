export { item as feed } from '../table/item.js';
