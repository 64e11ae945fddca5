/** Types that describe a value after a JSON round trip. */
import type { JsonText } from '@kvd/store-protocol';

/**
 * What a value of type `T` is after it was stored as JSON and read again: a `Date` is a string, and any other object
 * with `toJSON()` is what that returns. A type without such objects stays as it is. In generic code it is assignable to
 * `T`.
 */
export type Jsonified<T> = [Required<T>, Flag<HasToJson<T>>] extends [unknown, [infer Known]]
  ? unknown extends Known
    ? never
    : Converted<T>
  : T;

/** What `job.step()` resolves with when its function returns `T`: as `Jsonified`, and `undefined` becomes `null`. */
export type StepResult<T> =
  Flag<IsUndefined<T>> extends [infer Known]
    ? unknown extends Known
      ? never
      : NullForUndefined<Jsonified<T>>
    : Jsonified<T>;

// Two details above keep generic code compiling; json-types.test.ts checks both.
// - While T is a type parameter, the compiler treats `Known` as unknown. The first branch is then never, so the whole
//   type is assignable to T.
// - `Required<T>` makes the compiler compare two instances structurally. Otherwise it would treat T as invariant, and a
//   `Job<Mail>` would not be a `Job<unknown>`.
/**
 * `[true]` if the union includes `true`, and otherwise `false`.
 *
 * @hidden
 */
type Flag<Findings> = true extends Findings ? [true] : false;

type Primitive = string | number | boolean | null | undefined;
type WithToJson<Result = unknown> = { toJSON(...args: never[]): Result };

/**
 * Includes `true` if some part of `T` changes. It looks eight levels deep, because types may be recursive.
 *
 * @hidden
 */
type HasToJson<T, Levels extends readonly unknown[] = []> = unknown extends T
  ? false
  : T extends Primitive
    ? false
    : T extends JsonText | WithToJson
      ? true
      : Levels['length'] extends 8
        ? false
        : T extends readonly (infer Item)[]
          ? HasToJson<Item, [...Levels, 0]>
          : { [Key in keyof T]-?: HasToJson<T[Key], [...Levels, 0]> }[keyof T];

/**
 * The type after the round trip, for a `T` in which some part changes.
 *
 * @hidden
 */
type Converted<T> = T extends JsonText
  ? string | number | boolean | object | null
  : T extends WithToJson<infer Result>
    ? unknown extends Result
      ? string | number | boolean | object | null
      : Result
    : T extends readonly (infer Item)[]
      ? Item[] extends T
        ? T extends unknown[]
          ? Jsonified<Item>[]
          : readonly Jsonified<Item>[]
        : { [Key in keyof T]: Jsonified<T[Key]> }
      : T extends Primitive
        ? T
        : { [Key in keyof T]: Jsonified<T[Key]> };

/**
 * Includes `true` if `T` may be undefined.
 *
 * @hidden
 */
type IsUndefined<T> = unknown extends T ? false : T extends undefined ? true : false;
/**
 * `T`, with null in place of undefined.
 *
 * @hidden
 */
type NullForUndefined<T> = T extends undefined ? null : T;
