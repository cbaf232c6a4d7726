// Whether a machine is protected, in colour and in words.

/**
 * @param {unknown} spareHosts
 * @returns {[string, string]} The words, and the class with their colour.
 */
export function verdict(spareHosts) {
  if (typeof spareHosts !== "number") return ["Unknown", "warn"];
  return spareHosts > 0 ? ["Protected", "good"] : spareHosts === 0 ? ["Not protected", "warn"] : ["Paused", "bad"];
}
