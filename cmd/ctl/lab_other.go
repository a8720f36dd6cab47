//go:build !linux

package main

// initLabHost does nothing, because a lab needs Linux.
func initLabHost() {}
