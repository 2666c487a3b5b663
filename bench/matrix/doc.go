// Package matrix holds the consumer programs of docs/client-matrix.md, and the
// script that checks them. It is a separate module, so that their clients do not
// become dependencies of a released one.
//
// Each program is one file that joins a group at read_committed, commits as its
// client does by default, prints one line per message, and closes on SIGINT. It
// reads RCC_BOOTSTRAP, RCC_TOPIC, RCC_GROUP and RCC_RESET.
package matrix
