// Describes the conditions on requests that routes and intentions have.

/** @import { HttpConditions, ValueCondition } from '../api/types.js' */

/** @type {['Exact' | 'Prefix' | 'Suffix' | 'Contains' | 'Regex', string][]} */
const COMPARISONS = [
  ['Exact', 'is'],
  ['Prefix', 'begins with'],
  ['Suffix', 'ends with'],
  ['Contains', 'contains'],
  ['Regex', 'matches'],
];

/**
 * @param {string} kind
 * @param {ValueCondition} condition
 */
function describeValue(kind, condition) {
  const [field, verb] = COMPARISONS.find(([name]) => condition[name]) ?? [];
  const text = `${kind} ${condition.Name} ${field ? `${verb} ${condition[field]}` : 'is present'}`;
  return condition.Invert ? `not (${text})` : text;
}

/**
 * Returns the empty string if every request matches.
 * @param {HttpConditions} conditions
 */
export function describeConditions(conditions = {}) {
  const parts = [
    conditions.Methods?.join(' or '),
    conditions.PathExact && `path is ${conditions.PathExact}`,
    conditions.PathPrefix !== '/' && conditions.PathPrefix && `path begins with ${conditions.PathPrefix}`,
    conditions.PathRegex && `path matches ${conditions.PathRegex}`,
    ...(conditions.Header ?? []).map((header) => describeValue('header', header)),
    ...(conditions.QueryParam ?? []).map((parameter) => describeValue('parameter', parameter)),
  ];
  return parts.filter(Boolean).join(', ');
}
