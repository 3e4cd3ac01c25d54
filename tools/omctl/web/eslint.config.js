// SPDX-License-Identifier: Apache-2.0
import js from "@eslint/js";
import stylistic from "@stylistic/eslint-plugin";
import { defineConfig } from "eslint/config";
import globals from "globals";

const markupProperties = ["innerHTML", "outerHTML", "insertAdjacentHTML"];

export default defineConfig({
  extends: [js.configs.recommended],
  plugins: { "@stylistic": stylistic },
  languageOptions: { globals: globals.browser },
  rules: {
    "@stylistic/max-len": ["error", 120],
    "@stylistic/quotes": ["error", "double"],
    "@stylistic/semi": "error",
    "eqeqeq": "error",
    "no-eval": "error",
    "no-implied-eval": "error",
    "no-new-func": "error",
    "no-restricted-properties": [
      "error",
      ...markupProperties.map((property) => ({ property, message: "Text must never become markup; use h()." })),
    ],
    "no-shadow": "error",
    "no-var": "error",
    "prefer-const": "error",
  },
});
