//go:build !linux

package main

// terminalMain is never run: the scripts that need a terminal stop on other systems.
func terminalMain() { panic("terminal: Linux only") }
