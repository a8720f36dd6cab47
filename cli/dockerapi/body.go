package dockerapi

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/containerd/errdefs"

	"github.com/skep-project/skep/internal/rpc"
)

// Limits of the bodies of requests. A longer body is refused. Docker's largest request is a config with 1,000 KiB of data.
const (
	maxBody = 4 << 20
	// maxSmallBody limits the bodies of requests that name a program or credentials.
	maxSmallBody = 256 << 10
	// bodyTime limits how long a client may take to send a body.
	bodyTime = 30 * time.Second
	// maxBodies is how many bodies of changes are in memory at the same time. Further requests wait.
	maxBodies = 8
	// maxValues and maxDepth limit the values in a body and their nesting, because a value can need a hundred times the memory of
	// its text. Docker's objects have a depth of 10.
	maxValues = 50_000
	maxDepth  = 32
)

// A timedBody is the body of a request with a deadline for reading. The deadline ends with the body, because the
// client may use the connection for longer.
type timedBody struct {
	io.ReadCloser
	setDeadline func(time.Time) error
}

// limitBody limits the size of a request's body, and the time in which the client must send it. The body of a PUT
// request is an archive of files, which is never held in memory.
func limitBody(w http.ResponseWriter, r *http.Request) {
	if r.Body == http.NoBody || r.Method == http.MethodPut {
		return
	}
	body := timedBody{http.MaxBytesReader(w, r.Body, maxBody), http.NewResponseController(w).SetReadDeadline}
	body.start()
	r.Body = body
}

// start begins the time in which the client must send the body.
func (b timedBody) start() {
	_ = b.setDeadline(time.Now().Add(bodyTime)) // fails only in tests without a connection
}

func (b timedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if errors.Is(err, io.EOF) {
		_ = b.setDeadline(time.Time{}) // as in start
	}
	return n, err
}

// readBody decodes the request's body into a pointer, and returns the body itself for keepUnknown.
func readBody(r *http.Request, into any) ([]byte, error) {
	raw, err := io.ReadAll(r.Body)
	if err == nil {
		err = checkSize(raw)
	}
	if err != nil {
		return nil, err
	}
	if err := json.Unmarshal(raw, into); err != nil {
		return nil, rpc.Errorf(errdefs.ErrInvalidArgument, "request body: %v", err)
	}
	return raw, nil
}

// readSmallBody is like readBody, for requests that need no permission to change the swarm or that are many.
func readSmallBody(r *http.Request, into any) ([]byte, error) {
	r.Body = http.MaxBytesReader(nil, r.Body, maxSmallBody)
	return readBody(r, into)
}

// checkSize refuses a JSON text with too many or too deeply nested values before it is decoded. The text may be invalid.
func checkSize(text []byte) error {
	values, depth, quoted := 1, 0, false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case quoted:
			if c == '\\' {
				i++ // the next character does not end the string
			}
		case c == '{', c == '[':
			depth++
			values++
		case c == '}', c == ']':
			depth--
		case c == ',':
			values++
		}
		if values > maxValues || depth > maxDepth {
			return rpc.Errorf(errdefs.ErrInvalidArgument, "request body: want at most %d values, nested at most %d times", maxValues, maxDepth)
		}
	}
	return nil
}
