package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skep-project/skep/integration/internal/lab"
)

// A stream is a TCP connection between two network namespaces.
type stream struct {
	from, to string // files of the namespaces
	address  string // of the receiver
}

// dialTimeout limits one attempt to connect.
const dialTimeout = 200 * time.Millisecond

// run sends data without pauses for a time. It returns the number of bytes, the time until the last
// one arrived, and the CPU time of the machine.
func (s stream) run(ctx context.Context, period time.Duration) (received int64, took, used time.Duration, err error) {
	sender, receiver, err := s.open(ctx)
	if err != nil {
		return 0, 0, 0, err
	}
	defer sender.Close()
	defer receiver.Close()
	before, _, err := busyTime()
	if err != nil {
		return 0, 0, 0, err
	}
	began := time.Now()
	late := began.Add(period + waitTimeout)
	if err := errors.Join(sender.SetDeadline(late), receiver.SetDeadline(late)); err != nil {
		return 0, 0, 0, err
	}
	var g errgroup.Group
	g.Go(func() error {
		for buffer := make([]byte, 1<<18); ; {
			n, err := receiver.Read(buffer)
			received += int64(n)
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
		}
	})
	for buffer := make([]byte, 1<<18); time.Since(began) < period && ctx.Err() == nil && err == nil; {
		_, err = sender.Write(buffer)
	}
	err = errors.Join(err, sender.Close(), g.Wait(), ctx.Err())
	took = time.Since(began)
	after, _, fault := busyTime()
	return received, took, after - before, errors.Join(err, fault)
}

// open connects the namespaces. It retries until the path between them is ready.
func (s stream) open(ctx context.Context) (sender, receiver net.Conn, err error) {
	var l net.Listener
	if err := lab.Within(s.to, func() (err error) {
		l, err = net.Listen("tcp4", ":0")
		return err
	}); err != nil {
		return nil, nil, err
	}
	defer l.Close()
	address := net.JoinHostPort(s.address, strconv.Itoa(port(l.Addr())))
	var last error
	err = eventually(ctx, "a connection to "+address, func(context.Context) (bool, error) {
		last = lab.Within(s.from, func() (err error) {
			sender, err = net.DialTimeout("tcp4", address, dialTimeout)
			return err
		})
		return last == nil, nil
	})
	if err != nil {
		return nil, nil, errors.Join(err, last)
	}
	for { // an attempt that timed out can have left a connection
		if receiver, err = l.Accept(); err != nil {
			return nil, nil, errors.Join(err, sender.Close())
		}
		if port(receiver.RemoteAddr()) == port(sender.LocalAddr()) {
			return sender, receiver, nil
		}
		_ = receiver.Close() // nobody uses it
	}
}

func port(a net.Addr) int { return a.(*net.TCPAddr).Port }

// busyTime returns the time for which the machine's CPUs have worked, and the kernel's part of it. It
// includes the work on packets, which belongs to no process.
func busyTime() (sum, system time.Duration, err error) {
	text, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0, err
	}
	first, _, _ := strings.Cut(string(text), "\n")
	fields := strings.Fields(first)
	if len(fields) < 8 {
		return 0, 0, fmt.Errorf("/proc/stat begins with %q", first)
	}
	for i, f := range fields[1:8] { // user, nice, system, idle, iowait, irq, softirq
		n, err := strconv.ParseInt(f, 10, 64)
		if err != nil {
			return 0, 0, fmt.Errorf("/proc/stat: %w", err)
		}
		switch took := time.Duration(n) * time.Second / userHZ; i {
		case 0, 1:
			sum += took
		case 2, 5, 6:
			sum, system = sum+took, system+took
		}
	}
	return sum, system, nil
}
