// Package clientconf converts kcat, librdkafka and Java client properties into
// kgo options.
//
// Properties come from files and from key=value arguments. A file is read with
// the escape rules of the client that its keys belong to; see docs/security.md.
//
// Argument values are literal. An empty value unsets a property. If a property
// is repeated, the last value wins, and arguments override files.
//
// # Secrets
//
// Errors and warnings never quote property values, except file paths and
// references to config providers. They quote a key only if it is known or looks
// like a property name, because a multi-line secret that lacks a continuation
// backslash is parsed as keys.
package clientconf
