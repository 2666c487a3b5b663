// Package installtest tests the scripts that publish a release, and installs the released modules
// by version, outside the checkout. It is a module of its own, so that no other depends on x/mod.
package installtest
