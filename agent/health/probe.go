package health

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/internal/containerspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

const (
	// maxAnswer limits what a probe reads, in bytes. The check fails if the final status line ends later.
	maxAnswer = 4 << 10
	// restTimeout limits the wait for the rest of an answer, which does not change the result.
	restTimeout = 100 * time.Millisecond
)

// The errors quote nothing of an answer, because viewers can read them.
var (
	errNoStatus = fmt.Errorf("no status line before the end of the answer, or in its first %d bytes", maxAnswer)
	errNotHTTP  = errors.New("the answer is not HTTP/1 without TLS")
)

var statusLine = regexp.MustCompile(`^HTTP/1\.\d ([1-9]\d\d)\s`)

// runProbe connects to the container, and sends the request of an HTTP probe.
func runProbe(ctx context.Context, c exec.Controller, h *modelv1.HealthCheck) (result, error) {
	limit := time.Duration(h.GetTimeout())
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	conn, err := c.Dial(ctx, uint16(h.GetProbe().GetPort()))
	if errors.Is(err, exec.ErrNoConnection) {
		return failure(err.Error()), nil
	} else if err != nil {
		return result{}, err
	}
	defer conn.Close()
	if h.GetProbe().GetHttpPath() == "" {
		return result{success: true}, nil
	}
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	switch status, err := get(conn, h.GetProbe().GetHttpPath()); {
	case err != nil && ctx.Err() != nil:
		return failure(fmt.Sprintf("the check took longer than %v: %s", limit, containerspec.DescribeCheck(h))), nil
	case err != nil:
		return failure(err.Error()), nil
	case status < 200 || status > 399:
		return failure(fmt.Sprintf("status %d from %s", status, containerspec.DescribeCheck(h))), nil
	}
	return result{success: true}, nil
}

// get sends one request and returns the status of the answer.
func get(conn net.Conn, path string) (int, error) {
	if _, err := fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: localhost\r\nUser-Agent: skep-health\r\nAccept: */*\r\nConnection: close\r\n\r\n", path); err != nil {
		return 0, err
	}
	answer := bufio.NewReader(io.LimitReader(conn, maxAnswer))
	status, err := readStatus(answer)
	if err == nil && conn.SetReadDeadline(time.Now().Add(restTimeout)) == nil {
		_, _ = answer.Discard(maxAnswer) // unread bytes cause a reset, which many servers log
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
