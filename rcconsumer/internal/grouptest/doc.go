// Package grouptest has the black-box tests of rcconsumer for groups, commits, start offsets and transact sessions.
package grouptest
