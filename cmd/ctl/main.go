// Command ctl contains all of Skep. "ctl daemon" runs on each host; every other command
// is a client of a daemon.
//
// Releases are built with a frozen Go Cryptographic Module (GOFIPS140), whose default is
// FIPS 140-3 mode. The directive below turns the mode off, and "ctl daemon --fips" turns it on.
// go.mod has the same setting for tests, but "go install" ignores that one.
//
//go:debug fips140=off
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	_ "time/tzdata" // time zones of schedules, for hosts without them

	"github.com/skep-project/skep/cli"
)

func main() {
	initLabHost()
	os.Exit(run())
}

func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	context.AfterFunc(ctx, stop) // a second interrupt ends ctl at once
	return cli.Main(ctx, os.Args, cli.ProcessStreams())
}
