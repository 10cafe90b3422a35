// ESLint configuration. run.sh copies this file next to the installed packages, so that its imports resolve.

import js from '@eslint/js';
import globals from 'globals';

export default [
  js.configs.recommended,
  { files: ['src/**'], languageOptions: { globals: globals.browser } },
  { ignores: ['src/**'], languageOptions: { globals: globals.node } },
  // Tests run in Node.js and also evaluate functions in a browser.
  { files: ['**/tests/**'], languageOptions: { globals: globals.browser } },
];
