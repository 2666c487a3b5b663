// Package offsettest has the black-box tests of rcconsumer for assignments, metadata, positions, resets, truncation and reads to the end.
package offsettest
