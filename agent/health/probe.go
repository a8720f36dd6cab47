package health

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxAnswer limits the part of an answer in which a probe looks for the status, in bytes. The check fails if the final
	// status line ends later.
	maxAnswer = 4 << 10
	// maxRest and restTimeout limit the rest of an answer that a probe reads and discards. The rest does not change the result.
	maxRest     = 4 << 20
	restTimeout = 100 * time.Millisecond
)

// The errors quote nothing of an answer, because viewers can read them.
var (
	errNoStatus = fmt.Errorf("no status line before the end of the answer, or in its first %d bytes", maxAnswer)
	errNotHTTP  = errors.New("the answer is not HTTP/1 without TLS")
)

var statusLine = regexp.MustCompile(`^HTTP/1\.\d ([1-9]\d\d)\s`)

// A dialFunc connects to a port of a container, either on its address or on loopback.
type dialFunc func(ctx context.Context, port uint16) (net.Conn, error)

// An attempt is the outcome of a probe at one of these two places.
type attempt struct {
	result
	connected bool
	status    int   // of the HTTP answer, or 0
	err       error // the attempt says nothing about the container
}

// reachable reports whether the attempt shows that clients get answers there. A status 4xx does, because many servers
// offer the path of their health check only to local callers.
func (a attempt) reachable() bool { return a.success || a.status >= 400 && a.status <= 499 }

// runProbe probes the address of the container, and its loopback address if that does not succeed.
func runProbe(ctx context.Context, c exec.Controller, h *modelv1.HealthCheck) (result, error) {
	address, loopback := tryBoth(ctx, c, h)
	switch {
	case address.success:
		return result{success: true, answer: modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS}, nil
	case loopback.success:
		return afterLoopback(ctx, c, h, address)
	case address.err != nil, loopback.err != nil:
		return result{}, cmp.Or(address.err, loopback.err)
	case address.connected:
		return address.result, nil
	}
	return loopback.result, nil
}

// afterLoopback returns the result of a probe that has succeeded on loopback, after the given attempt at the address.
func afterLoopback(ctx context.Context, c exec.Controller, h *modelv1.HealthCheck, address attempt) (result, error) {
	if !address.reachable() { // the program may have become ready between the two attempts
		limited, stop := context.WithTimeout(ctx, time.Duration(h.GetTimeout())/2)
		defer stop()
		address = try(limited, c.DialAddress, h)
	}
	if address.reachable() {
		return result{success: true, answer: modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS}, nil
	}
	return result{success: true, answer: modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK}, address.err
}

// tryBoth probes the address and loopback within the timeout of the check. The attempt on loopback begins when the one at
// the address has failed, or beside it after half of the timeout. So a slow server gets the whole timeout, and an address
// that never answers cannot use it up. The first success ends the other attempt.
func tryBoth(ctx context.Context, c exec.Controller, h *modelv1.HealthCheck) (address, loopback attempt) {
	limit := time.Duration(h.GetTimeout())
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	headStart, endHeadStart := context.WithTimeout(ctx, limit/2)
	defer endHeadStart()
	var second sync.WaitGroup
	var panicked any
	second.Go(func() {
		defer func() { panicked = recover() }()
		if <-headStart.Done(); ctx.Err() != nil {
			loopback.result = tooLate(h)
		} else if loopback = try(ctx, c.Dial, h); loopback.success {
			stop()
		}
	})
	if address = try(ctx, c.DialAddress, h); address.success {
		stop()
	}
	endHeadStart()
	if second.Wait(); panicked != nil {
		panic(panicked) // on the caller's goroutine, so that only this task fails
	}
	return address, loopback
}

// try connects to the container, and sends the request of an HTTP probe.
func try(ctx context.Context, dial dialFunc, h *modelv1.HealthCheck) attempt {
	conn, err := dial(ctx, uint16(h.GetProbe().GetPort()))
	if errors.Is(err, exec.ErrNoConnection) {
		return attempt{result: failure(err.Error())}
	} else if err != nil {
		return attempt{err: err}
	}
	defer conn.Close()
	a := attempt{connected: true}
	if h.GetProbe().GetHttpPath() == "" {
		a.success = true
		return a
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	switch a.status, err = get(conn, h.GetProbe().GetHttpPath()); {
	case err != nil && ctx.Err() != nil:
		a.result = tooLate(h)
	case err != nil:
		a.result = failure(err.Error())
	case a.status < 200 || a.status > 399:
		a.result = failure(fmt.Sprintf("status %d from %s", a.status, containerspec.DescribeCheck(h)))
	default:
		a.success = true
	}
	return a
}

// tooLate returns the result of a probe that got no answer within its timeout.
func tooLate(h *modelv1.HealthCheck) result {
	return failure(fmt.Sprintf("the check took longer than %v: %s", time.Duration(h.GetTimeout()), containerspec.DescribeCheck(h)))
}

// onlyLoopback returns the result of a probe that must be answered at the container's address, but was answered only on loopback.
func onlyLoopback(h *modelv1.HealthCheck) result {
	r := failure(fmt.Sprintf("port %d answers only on loopback, but clients could reach it before this update: "+
		"let the program listen on all addresses, or allow this with --health-allow-loopback", h.GetProbe().GetPort()))
	r.answer = modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK
	return r
}

// get sends one request and returns the status of the answer.
func get(conn net.Conn, path string) (int, error) {
	if _, err := fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\nUser-Agent: skep-health\r\nAccept: */*\r\nConnection: close\r\n\r\n", path); err != nil {
		return 0, err
	}
	status, err := readStatus(bufio.NewReader(io.LimitReader(conn, maxAnswer)))
	if err == nil && conn.SetReadDeadline(time.Now().Add(restTimeout)) == nil {
		_, _ = io.CopyN(io.Discard, conn, maxRest) // unread bytes cause a reset, which many servers log
	}
	return status, err
}

// readStatus returns the final status. It skips interim answers, such as 103 Early Hints.
func readStatus(answer *bufio.Reader) (int, error) {
	const switchingProtocols = 101 // no answer follows
	for inHeaders := false; ; {
		line, err := answer.ReadString('\n')
		if err != nil {
			return 0, errNoStatus
		}
		if inHeaders {
			inHeaders = strings.TrimRight(line, "\r\n") != ""
			continue
		}
		match := statusLine.FindStringSubmatch(line)
		if match == nil {
			return 0, errNotHTTP
		}
		if status, _ := strconv.Atoi(match[1]); status >= 200 || status == switchingProtocols {
			return status, nil
		}
		inHeaders = true
	}
}
