//go:build lab

package clients

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"strings"

	"github.com/skep-project/skep/integration/internal/fixture"
)

// A socket sends requests of Docker's API to the daemon of a host.
type socket struct {
	*fixture.Stage
	host, path string
}

// request sends a request with a body in JSON, unless that is nil. The caller closes the body of the answer.
func (s socket) request(method, path string, body any, header http.Header) *http.Response {
	s.Helper()
	var text bytes.Buffer
	if body != nil {
		if err := json.NewEncoder(&text).Encode(body); err != nil {
			s.Fatal(err)
		}
	}
	req, err := http.NewRequestWithContext(s.Ctx, method, "http://docker"+path, &text)
	if err != nil {
		s.Fatal(err)
	}
	req.Header = header
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", s.Hosts[s.host].MachinePath(s.path))
	}}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		s.Fatalf("%s: %s %s: %v", s.host, method, path, err)
	}
	return resp
}

// send sends a request that must have the status, and returns the body of the answer.
func (s socket) send(method, path string, body any, status int) []byte {
	s.Helper()
	resp := s.request(method, path, body, http.Header{})
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		s.Fatalf("%s: %s %s: status %d, %v, want %d: %s", s.host, method, path, resp.StatusCode, err, status, text)
	}
	return text
}

// get decodes the answer to a request into a pointer.
func (s socket) get(path string, into any) {
	s.Helper()
	s.decode(s.send(http.MethodGet, path, nil, http.StatusOK), into)
}

func (s socket) decode(text []byte, into any) {
	s.Helper()
	if err := json.Unmarshal(text, into); err != nil {
		s.Fatalf("%v in %s", err, text)
	}
}

// typeInto starts a created program with a terminal, types a line, and reads the output up to a line that contains want.
func (s socket) typeInto(exec, line, want string) {
	s.Helper()
	resp := s.request(http.MethodPost, "/exec/"+exec+"/start", map[string]bool{"Tty": true, "Detach": false}, http.Header{"Connection": {"Upgrade"}, "Upgrade": {"tcp"}})
	defer resp.Body.Close()
	defer context.AfterFunc(s.Ctx, func() { _ = resp.Body.Close() })()
	terminal, upgraded := resp.Body.(io.ReadWriter)
	if !upgraded {
		s.Fatalf("start of the program: status %d, want 101", resp.StatusCode)
	}
	if _, err := io.WriteString(terminal, line+"; exit\n"); err != nil {
		s.Fatal(err)
	}
	var seen []string
	for lines := bufio.NewScanner(terminal); lines.Scan(); {
		if seen = append(seen, lines.Text()); strings.Contains(lines.Text(), want) {
			return
		}
	}
	s.Errorf("the terminal shows %q, want %q", seen, want)
}
