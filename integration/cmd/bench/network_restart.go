package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"time"

	fleets "github.com/skep-project/skep/integration/internal/cluster"
	"github.com/skep-project/skep/integration/internal/lab"
	"github.com/skep-project/skep/internal/wait"
)

// tunnelRestart is the longest time between two packets that arrive while the tunnel process of the sender's host is
// killed and starts again.
const tunnelRestart = "no packets while the tunnel starts again"

// measureRestart kills the tunnel process of the sender's host once. After each further time, its restart would take longer.
func (env *environment) measureRestart(ctx context.Context, x stream, host *fleets.Member) error {
	silence, err := longestSilence(ctx, x, func() error { return killTunnel(ctx, host) })
	if err != nil {
		return fmt.Errorf("%s: %w", tunnelRestart, err)
	}
	env.record(tunnelRestart, "ms", plain, millis(silence))
	return nil
}

func killTunnel(ctx context.Context, host *fleets.Member) error {
	process, err := findCommand(host, "tunnel")
	if err == nil && process == "" {
		err = errors.New("the host has no tunnel process")
	}
	if err != nil {
		return err
	}
	_, err = host.Run(ctx, "kill -9 "+filepath.Base(process))
	return err
}

// longestSilence sends a packet every millisecond and calls disturb meanwhile. It returns the longest time between two that
// arrive.
func longestSilence(ctx context.Context, x stream, disturb func() error) (longest time.Duration, err error) {
	var receiver, sender net.Conn
	if err := lab.Within(x.to, func() (err error) {
		receiver, err = net.ListenUDP("udp4", nil)
		return err
	}); err != nil {
		return 0, err
	}
	defer receiver.Close()
	address := net.JoinHostPort(x.address, strconv.Itoa(receiver.LocalAddr().(*net.UDPAddr).Port))
	if err := lab.Within(x.from, func() (err error) {
		sender, err = net.DialTimeout("udp4", address, dialTimeout)
		return err
	}); err != nil {
		return 0, err
	}
	defer sender.Close()

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	go func() {
		for wait.Sleep(ctx, time.Millisecond) {
			_, _ = sender.Write([]byte{0}) // a lost packet counts as silence
		}
	}()
	// receive returns the longest time between two packets in a period.
	receive := func(period time.Duration) (longest time.Duration, err error) {
		began := time.Now()
		for last := began; time.Since(began) < period; {
			if err := receiver.SetReadDeadline(last.Add(waitTimeout)); err != nil {
				return 0, err
			}
			if _, err := receiver.Read(make([]byte, 1)); err != nil {
				if errors.Is(err, os.ErrDeadlineExceeded) {
					err = fmt.Errorf("no packet arrived within %v", waitTimeout)
				}
				return 0, err
			}
			now := time.Now()
			longest, last = max(longest, now.Sub(last)), now
		}
		return longest, nil
	}
	if _, err := receive(time.Second / 2); err != nil { // the path between the containers is ready
		return 0, err
	}
	disturbed := make(chan error, 1)
	go func() { disturbed <- disturb() }()
	longest, err = receive(time.Second)
	return longest, errors.Join(err, <-disturbed)
}
