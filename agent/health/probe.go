package health

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/containerspec"
	"github.com/skep-project/skep/internal/lazy"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxAnswer limits the part of an answer in which a probe looks for the status, in bytes. The check fails if the final
	// status line ends later.
	maxAnswer = 4 << 10
	// maxRest and restTimeout limit the rest of an answer that a probe reads and discards. The rest does not change the result.
	maxRest     = 4 << 20
	restTimeout = 100 * time.Millisecond
	// locateTimeout limits the connection that tells whether a port is open at the container's address.
	locateTimeout = time.Second
)

// The errors quote nothing of an answer, because viewers can read them.
var (
	errNoStatus = fmt.Errorf("no status line before the end of the answer, or in its first %d bytes", maxAnswer)
	errNotHTTP  = errors.New("the answer is not HTTP/1 without TLS")
)

var statusLine = lazy.Regexp(`^HTTP/1\.\d ([1-9]\d\d)\s`)

// runProbe probes the loopback address of the container. Only if that refuses the connection does it probe the container's own
// address. known is the best answer that the container has given so far.
func runProbe(ctx context.Context, c exec.Controller, h *modelv1.HealthCheck, known modelv1.ProbeAnswer) (result, error) {
	limited, stop := context.WithTimeout(ctx, time.Duration(h.GetTimeout()))
	defer stop()
	port := uint16(h.GetProbe().GetPort())
	conn, atAddress, err := exec.DialPort(limited, c, port)
	if errors.Is(err, exec.ErrNoConnection) {
		return failure(err.Error()), nil
	} else if err != nil {
		return result{}, err
	}
	r := ask(limited, conn, h)
	switch {
	case !r.success:
	case atAddress, known == modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS:
		r.answer = modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS
	default:
		r.answer, err = locate(ctx, c, port)
	}
	return r, err
}

// ask sends the request of an HTTP probe, judges the answer and closes conn.
func ask(ctx context.Context, conn net.Conn, h *modelv1.HealthCheck) result {
	defer conn.Close()
	if h.GetProbe().GetHttpPath() == "" {
		return result{success: true}
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	switch status, err := get(conn, h.GetProbe().GetHttpPath()); {
	case err != nil && ctx.Err() != nil:
		return failure(fmt.Sprintf("the check took longer than %v: %s", time.Duration(h.GetTimeout()), containerspec.DescribeCheck(h)))
	case err != nil:
		return failure(err.Error())
	case status < 200 || status > 399:
		return failure(fmt.Sprintf("status %d from %s", status, containerspec.DescribeCheck(h)))
	}
	return result{success: true}
}

// locate tells whether a port that has answered on loopback is also open at the container's address. The answer is unspecified
// for a container without an address.
func locate(ctx context.Context, c exec.Controller, port uint16) (modelv1.ProbeAnswer, error) {
	ctx, stop := context.WithTimeout(ctx, locateTimeout)
	defer stop()
	switch conn, err := c.DialAddress(ctx, port); {
	case err == nil:
		conn.Close()
		return modelv1.ProbeAnswer_PROBE_ANSWER_ADDRESS, nil
	case errors.Is(err, exec.ErrNoConnection):
		return modelv1.ProbeAnswer_PROBE_ANSWER_LOOPBACK, nil
	case errors.Is(err, exec.ErrNoAddress):
		return modelv1.ProbeAnswer_PROBE_ANSWER_UNSPECIFIED, nil
	default:
		return modelv1.ProbeAnswer_PROBE_ANSWER_UNSPECIFIED, err
	}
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
		match := statusLine().FindStringSubmatch(line)
		if match == nil {
			return 0, errNotHTTP
		}
		if status, _ := strconv.Atoi(match[1]); status >= 200 || status == switchingProtocols {
			return status, nil
		}
		inHeaders = true
	}
}
