import js from '@eslint/js';
import globals from 'globals';

const BROWSER = ['ui/**', 'agent/tests/whole/page/**'];

export default [
  js.configs.recommended,
  {
    // The second pattern is for scripts without an extension.
    files: ['**/*.{js,mjs,cjs}', '**/!(*.*)'],
    languageOptions: { ecmaVersion: 2024 },
    rules: {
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
  { files: BROWSER, languageOptions: { globals: globals.browser } },
  { ignores: BROWSER, languageOptions: { globals: globals.node } },
];
