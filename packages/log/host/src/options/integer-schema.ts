/** Validation of integers, for options and for request bodies. */
import * as v from 'valibot';

/** A schema for an integer from `min` to `max`, inclusive. */
export function integerIn(min: number, max = Number.POSITIVE_INFINITY): v.GenericSchema<number> {
  return v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max));
}
