// ESLint's recommended rules, for scripts of browsers and of Node.js.
const globals = require('globals');

module.exports = [require('@eslint/js').configs.recommended, { languageOptions: { globals: { ...globals.browser, ...globals.node } } }];
