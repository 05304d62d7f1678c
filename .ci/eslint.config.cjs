// ESLint's recommended rules. The project's JavaScript runs in the browser, as part of the HTML reports, apart
// from the servers of starters and scenarios.
const js = require("@eslint/js");
const globals = require("globals");

module.exports = [
  js.configs.recommended,
  { files: ["**/*.js"], languageOptions: { sourceType: "script", globals: globals.browser } },
  {
    files: ["runner/src/starter/**/*.js", "scenarios/**/*.js"],
    languageOptions: { sourceType: "commonjs", globals: globals.node },
  },
  { files: ["scenarios/**/*.mjs"], languageOptions: { globals: globals.nodeBuiltin } },
];
