import js from '@eslint/js';

export default [
  js.configs.recommended,
  {
    languageOptions: { ecmaVersion: 2024 },
    rules: {
      // TypeScript checks this, and knows the browser's globals.
      'no-undef': 'off',
      curly: 'error',
      eqeqeq: ['error', 'always', { null: 'ignore' }],
      'id-length': ['error', { exceptions: ['x', 'y', '_'], properties: 'never' }],
      'max-lines-per-function': ['error', 70],
      'no-nested-ternary': 'error',
      'no-sequences': 'error',
      'no-shadow': 'error',
      'no-unused-expressions': 'error',
      'no-var': 'error',
      'one-var': ['error', 'never'],
      'prefer-const': 'error',
    },
  },
];
