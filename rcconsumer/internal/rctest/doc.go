// Package rctest is the test kit of package rcconsumer.
package rctest
