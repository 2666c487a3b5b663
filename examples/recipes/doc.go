// Package recipes holds the recipes of docs/recipes.md. Each file stands alone, so copy the one that you need.
package recipes
