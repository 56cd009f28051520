// `cargo xtask js` installs ESLint outside the repository, and names that place in NODE_PATH.
const markup = ["innerHTML", "outerHTML", "insertAdjacentHTML"];

module.exports = [
  { ignores: ["assets/holdfast.js"] },
  require("@eslint/js").configs.recommended,
  {
    rules: {
      // tsc checks names, and knows those of the browser.
      "no-undef": "off",
      eqeqeq: "error",
      "prefer-const": "error",
      "max-lines-per-function": ["error", 70],
      // Keys stay in memory, and names stay text.
      "no-restricted-globals": ["error", "console", "indexedDB", "localStorage", "sessionStorage"],
      "no-restricted-syntax": ["error", ...markup.map((name) => `Identifier[name=${name}]`)],
    },
  },
];
