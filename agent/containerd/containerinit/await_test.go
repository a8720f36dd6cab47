package containerinit

import (
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestAWaitingContainerEndsWithItsCommandOrAfterAnIdleMinute(t *testing.T) {
	for _, tt := range []struct {
		signal     syscall.Signal
		runs, ends time.Duration
		code       int
	}{
		{syscall.SIGURG, -1, time.Minute, 1},
		{syscall.SIGCHLD, time.Hour, time.Hour + time.Minute, 1},
		{CommandSucceeded, time.Hour, 0, 0},
		{CommandFailed, time.Hour, 0, 1},
		{syscall.SIGTERM, -1, 0, 143},
		{syscall.SIGTERM, time.Minute, 2 * time.Minute, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			signals, began := make(chan os.Signal, 1), time.Now()
			signals <- tt.signal
			code := await(signals, time.Tick(time.Second), func(syscall.Signal) bool { return time.Since(began) <= tt.runs })
			if code != tt.code || time.Since(began) != tt.ends {
				t.Errorf("%+v: got code %d after %v", tt, code, time.Since(began))
			}
		})
	}
}
