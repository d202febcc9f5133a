/**
 * Positions on Earth, and the areas that a search can cover. As in Redis, a position is stored as a score in a sorted
 * set. The score interleaves the bits of its column and row in a grid, so each cell of a coarser grid is a range of scores.
 */
import { asin, atan2, cos, sin } from '../../compute/index.js';

/** In degrees. */
export interface Point {
  readonly longitude: number;
  readonly latitude: number;
}

export const LONGITUDE_MAX = 180;
/** The edge of the Web Mercator map. */
export const LATITUDE_MAX = 85.05112878;
const GRID_SIZE = 1 << 26;
const WORD = 0x1_0000_0000;
/** Redis' value. */
const EARTH_RADIUS_METERS = 6372797.560856;
const RADIANS_PER_DEGREE = Math.PI / 180;
/** Widens the bounds of an area by more than any rounding error. */
const MARGIN_DEGREES = 1e-5;
const BASE_32 = '0123456789bcdefghjkmnpqrstuvwxyz';
/** The cost of `metersBetween`. */
export const DISTANCE_STEPS = 180;

// Scores.

/** The column or row of a coordinate from `-max` to `max`. For `max` itself, it is just outside the grid. */
function lineOf(degrees: number, max: number): number {
  return Math.floor(((degrees + max) / (2 * max)) * GRID_SIZE);
}

function middleOf(line: number, max: number): number {
  const from = (line / GRID_SIZE) * (2 * max) - max;
  const to = ((line + 1) / GRID_SIZE) * (2 * max) - max;
  return Math.min(max, (from + to) / 2);
}

function interleave(column: number, row: number): number {
  let score = 0;
  for (let bit = 26; bit >= 0; bit--) score = 4 * score + (2 * ((column >> bit) & 1) + ((row >> bit) & 1));
  return score;
}

function evenBitsOf(high: number, low: number): number {
  return ((evenBitsOfWord(high) << 16) | evenBitsOfWord(low)) >>> 0;
}

/** Each step closes the gap in every pair of neighboring runs of bits. */
function evenBitsOfWord(word: number): number {
  let bits = word & 0x55555555;
  bits = (bits | (bits >> 1)) & 0x33333333;
  bits = (bits | (bits >> 2)) & 0x0f0f0f0f;
  bits = (bits | (bits >> 4)) & 0x00ff00ff;
  return (bits | (bits >> 8)) & 0xffff;
}

export function scoreOf({ longitude, latitude }: Point): number {
  return interleave(lineOf(longitude, LONGITUDE_MAX), lineOf(latitude, LATITUDE_MAX));
}

/** Returns a valid point for any score. */
export function pointOf(score: number): Point {
  const high = Math.floor(Math.trunc(score) / WORD) | 0;
  const low = score | 0;
  return {
    longitude: middleOf(evenBitsOf(high >> 1, low >> 1), LONGITUDE_MAX),
    latitude: middleOf(evenBitsOf(high, low), LATITUDE_MAX),
  };
}

/** The standard geohash, whose grid reaches the poles. A score has enough bits for ten digits, and Redis appends a zero. */
export function geohashOf({ longitude, latitude }: Point): string {
  let rest = interleave(lineOf(longitude, LONGITUDE_MAX) >> 1, lineOf(latitude, 90) >> 1);
  let text = '0';
  for (; text.length <= 10; rest = Math.floor(rest / 32)) text = BASE_32.charAt(rest % 32) + text;
  return text;
}

// Distances.

function radiansBetween(aDegrees: number, bDegrees: number): number {
  return Math.abs(bDegrees * RADIANS_PER_DEGREE - aDegrees * RADIANS_PER_DEGREE);
}

function metersAlongMeridian(a: Point, b: Point): number {
  return EARTH_RADIUS_METERS * radiansBetween(a.latitude, b.latitude);
}

function cosLatitudeOf({ latitude }: Point): number {
  return cos(latitude * RADIANS_PER_DEGREE);
}

/** The haversine formula. A search computes `cosLatitudeOf(a)` only once. */
export function metersBetween(a: Point, b: Point, cosLatitudeOfA = cosLatitudeOf(a)): number {
  if (a.longitude === b.longitude) return metersAlongMeridian(a, b);
  const north = sin(radiansBetween(a.latitude, b.latitude) / 2);
  const east = sin(radiansBetween(a.longitude, b.longitude) / 2);
  const narrowing = cosLatitudeOfA * cosLatitudeOf(b);
  return 2 * EARTH_RADIUS_METERS * asin(Math.min(1, Math.sqrt(north * north + narrowing * east * east)));
}

// Areas.

/** In degrees. If they cross the 180th meridian, `west` or `east` is beyond it. */
interface Bounds {
  west: number;
  east: number;
  south: number;
  north: number;
}

export interface Area {
  readonly center: Point;
  readonly bounds: Bounds;
  /** The cost of `metersTo`. */
  readonly steps: number;
  /** The distance from the center, or -1 if the point is outside. */
  metersTo(point: Point): number;
}

function boundsAround({ longitude, latitude }: Point, eastMeters: number, northMeters: number): Bounds {
  const height = northMeters / EARTH_RADIUS_METERS / RADIANS_PER_DEGREE + MARGIN_DEGREES;
  const south = Math.max(-LATITUDE_MAX, latitude - height);
  const north = Math.min(LATITUDE_MAX, latitude + height);
  // A distance spans the most longitude at the latitude that is closest to a pole.
  const halfAngle = Math.min(Math.PI, eastMeters / EARTH_RADIUS_METERS) / 2;
  const sine = sin(halfAngle) / cos(Math.max(north, -south) * RADIANS_PER_DEGREE);
  const width = (2 * asin(Math.min(1, sine))) / RADIANS_PER_DEGREE + MARGIN_DEGREES;
  return { west: longitude - width, east: longitude + width, south, north };
}

export function isInBounds({ west, east, south, north }: Bounds, { longitude, latitude }: Point): boolean {
  if (latitude < south || latitude > north) return false;
  return (longitude >= west && longitude <= east) || longitude - 360 >= west || longitude + 360 <= east;
}

export function circleAround(center: Point, radiusMeters: number): Area {
  const cosLatitude = cosLatitudeOf(center);
  return {
    center,
    bounds: boundsAround(center, radiusMeters, radiusMeters),
    steps: DISTANCE_STEPS,
    metersTo(point) {
      const meters = metersBetween(center, point, cosLatitude);
      return meters <= radiusMeters ? meters : -1;
    },
  };
}

/** The width is measured at each point's own latitude. */
export function boxAround(center: Point, widthMeters: number, heightMeters: number): Area {
  const cosLatitude = cosLatitudeOf(center);
  return {
    center,
    bounds: boundsAround(center, widthMeters / 2, heightMeters / 2),
    steps: 2 * DISTANCE_STEPS,
    metersTo(point) {
      const isInside =
        metersAlongMeridian(center, point) <= heightMeters / 2 &&
        metersBetween({ longitude: center.longitude, latitude: point.latitude }, point) <= widthMeters / 2;
      return isInside ? metersBetween(center, point, cosLatitude) : -1;
    },
  };
}

/** Its edges are straight in longitude and latitude. Its center is the mean direction of its vertices. */
export class Polygon implements Area {
  readonly bounds = { west: Infinity, east: -Infinity, south: Infinity, north: -Infinity };
  private readonly vertices: Point[] = [];
  private readonly sum = { x: 0, y: 0, z: 0 };
  private knownCenter: Point | null = null;

  add(vertex: Point): void {
    const { bounds, sum } = this;
    const { longitude, latitude } = vertex;
    this.vertices.push(vertex);
    bounds.west = Math.min(bounds.west, longitude);
    bounds.east = Math.max(bounds.east, longitude);
    bounds.south = Math.min(bounds.south, latitude);
    bounds.north = Math.max(bounds.north, latitude);
    const radius = cos(latitude * RADIANS_PER_DEGREE);
    sum.x += radius * cos(longitude * RADIANS_PER_DEGREE);
    sum.y += radius * sin(longitude * RADIANS_PER_DEGREE);
    sum.z += sin(latitude * RADIANS_PER_DEGREE);
  }

  get center(): Point {
    const { x, y, z } = this.sum;
    return (this.knownCenter ??= {
      longitude: atan2(y, x) / RADIANS_PER_DEGREE,
      latitude: atan2(z, Math.sqrt(x * x + y * y)) / RADIANS_PER_DEGREE,
    });
  }

  get steps(): number {
    return DISTANCE_STEPS + this.vertices.length;
  }

  /** A point is inside if an odd number of edges pass east of it. */
  metersTo(point: Point): number {
    let isInside = false;
    let from = this.vertices.at(-1) as Point;
    for (const to of this.vertices) {
      if (from.latitude > point.latitude !== to.latitude > point.latitude) {
        const share = (point.latitude - to.latitude) / (from.latitude - to.latitude);
        if (point.longitude < to.longitude + share * (from.longitude - to.longitude)) isInside = !isInside;
      }
      from = to;
    }
    return isInside ? metersBetween(this.center, point) : -1;
  }
}

/**
 * Returns a few disjoint ranges of scores that cover the area. They are cells of the finest grid whose cells are as large
 * as the area. The center's cell comes first, so a search that stops early tends to find nearby points.
 */
export function scoreRangesOf({ bounds, center }: Area): (readonly [from: number, to: number])[] {
  const [west, east] = [lineOf(bounds.west, LONGITUDE_MAX), lineOf(bounds.east, LONGITUDE_MAX)];
  const [south, north] = [lineOf(bounds.south, LATITUDE_MAX), lineOf(bounds.north, LATITUDE_MAX)];
  let size = 2;
  while (size < Math.min(GRID_SIZE / 2, Math.max(east - west, north - south))) size *= 2;
  const starts = new Set<number>();
  for (let row = south & -size; row <= north; row += size) {
    for (let column = west & -size; column <= east; column += size) {
      const wrapped = column & (GRID_SIZE - 1);
      starts.add(interleave(wrapped, row));
      // The longitudes -180 and 180 are the same place, but have different columns.
      if (wrapped === 0) starts.add(interleave(GRID_SIZE, row));
    }
  }
  const first = scoreOf(center) - (scoreOf(center) % (size * size));
  return [...starts]
    .sort((a, b) => Number(b === first) - Number(a === first) || a - b)
    .map((start) => [start, start + size * size]);
}
