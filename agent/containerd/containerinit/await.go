package containerinit

import (
	"errors"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// In the container of an interactive one-off job, the launcher only waits. The agent starts the command as another process, with the
// input and output of a client.

// awaitFlag replaces "--" in the command line of such a launcher.
const awaitFlag = "--await"

// With these signals the agent reports the end of the command. No usual image stops at one of them.
const (
	CommandSucceeded = syscall.Signal(62)
	CommandFailed    = syscall.Signal(63)
)

// idleSeconds is how long the launcher waits while it is the only process. Then it fails, so that the container ends without a
// client, and also without the agent.
const idleSeconds = 60

// Awaiting changes a command line of [Wrap], so that the launcher only waits.
func Awaiting(launcherArgv []string) []string {
	return append([]string{LauncherPath, awaitFlag}, launcherArgv[2:]...)
}

// Awaits reports whether a command line is one of [Awaiting].
func Awaits(argv []string) bool {
	return len(argv) > 2 && argv[0] == LauncherPath && argv[1] == awaitFlag
}

func awaitCommand() int {
	if os.Getpid() != 1 { // it signals all processes that it sees
		return fail(1, "wait for a client: this is not the first process of a container")
	}
	signals := make(chan os.Signal, 64)
	signal.Notify(signals)
	return await(signals, time.Tick(time.Second), func(s syscall.Signal) bool {
		for pid := 1; pid > 0; { // ended orphans would count as processes
			pid, _ = syscall.Wait4(-1, nil, syscall.WNOHANG, nil)
		}
		return !errors.Is(syscall.Kill(-1, s), syscall.ESRCH)
	})
}

// await returns the exit code of the container. signalOthers sends a signal to all other processes, and reports whether there are any.
func await(signals <-chan os.Signal, seconds <-chan time.Time, signalOthers func(syscall.Signal) bool) int {
	for idle := 0; idle < idleSeconds; {
		select {
		case <-seconds:
			if idle++; signalOthers(0) {
				idle = 0
			}
		case s := <-signals:
			switch n, _ := s.(syscall.Signal); n {
			case CommandSucceeded:
				return 0
			case CommandFailed:
				return 1
			case syscall.SIGCHLD, syscall.SIGURG:
				signalOthers(0)
			default:
				if !signalOthers(n) {
					return exitSignal + int(n)
				}
			}
		}
	}
	return fail(1, "no client has run the command for a minute")
}
