package main

import "github.com/skep-project/skep/cli/lab/hosts"

// initLabHost does not return if a lab has started this process for one of its hosts.
func initLabHost() { hosts.Init() }
