// Package recipes holds the recipes of docs/recipes.md and docs/brokers.md. Each file stands alone, so copy the one that you need.
package recipes
