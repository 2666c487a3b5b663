// Package clientconf converts kcat, librdkafka and Java client properties into
// kgo options.
//
// Properties come from files and from key=value arguments. Files use the syntax
// common to kcat and Java:
//
//   - A line has the form "key=value", "key: value" or "key value".
//     Whitespace around the key and the value is trimmed.
//   - A line that starts with # or ! is a comment. A trailing backslash
//     continues a line.
//   - As in Java, the escapes are \t \n \r \f \uXXXX, and a backslash before
//     \ = : # ! " ' or a space. As in kcat, any other backslash is literal.
//
// Argument values are literal. An empty value unsets a property. If a property
// is repeated, the last value wins, and arguments override files.
//
// # Secrets
//
// Errors and warnings never quote property values, except file paths. They quote
// a key only if it is known or looks like a property name, because a multi-line
// secret that lacks a continuation backslash is parsed as keys.
package clientconf
