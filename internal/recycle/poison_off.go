//go:build !race && !rcpoison

package recycle

// Poisoning is true in builds with -race or -tags rcpoison.
const Poisoning = false
