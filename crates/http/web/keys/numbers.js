// Decodes the timestamp in a stream entry ID and the coordinates in a `GEOADD` score.

/**
 * The time in an id; `null` if its writer has chosen a number that is unlikely to be one.
 *
 * @param {string} id
 */
export function timeInId(id) {
  const ms = Number.parseInt(id, 10);
  return ms >= 1e12 && ms < 1e13 ? ms : null;
}

/** GEOADD keeps to the latitudes of the Mercator projection. */
const LATITUDE_MAX = 85.05112878;

/**
 * Longitude and latitude, if the score could be a geohash: 52 bits that alternate between the two.
 * Smaller scores are counters and times far more often than places near the South Pole.
 *
 * @param {string} score
 */
export function positionInScore(score) {
  const hash = Number(score);
  if (!Number.isInteger(hash) || hash < 1e13 || hash >= 2 ** 52) return null;
  const bits = [...hash.toString(2).padStart(52, "0")];
  return [180, LATITUDE_MAX].map((max, parity) => {
    const cell = Number.parseInt(bits.filter((_, at) => at % 2 === parity).join(""), 2);
    return ((cell + 0.5) / 2 ** 25 - 1) * max;
  });
}
