// Package apitest has the black-box tests of rcconsumer for options, polls, iterators, hooks, health and metrics.
package apitest
