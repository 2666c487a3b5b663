// Package recipes holds the recipes of docs/worker.md. Each file stands alone, so copy the one that you need.
package recipes
