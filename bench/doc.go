// Package bench compares this library's read_committed filtering with kgo's on
// identical input. It is a separate module so that the clients it compares
// against do not become dependencies of the library.
//
// The command in cmd/compare measures whole clients against a real broker, and the
// one in cmd/cost what fast catch-up costs in memory, traffic and waits. The one in
// cmd/worker compares rcworker with other ways to handle records concurrently.
//
// README.md has the method, and docs/performance.md in the repository the main results.
package bench
