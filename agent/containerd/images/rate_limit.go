package images

import (
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"
)

const (
	// maxRetryAfter limits the pause that a registry can demand.
	maxRetryAfter = time.Hour
	// maxAnswer limits how much of an error response is read, and maxQuoted how much of
	// it is quoted.
	maxAnswer = 64 << 10
	maxQuoted = 300
)

// A rateLimit is the error of a registry that got too many requests (status 429). It is
// not a timeout error, because the resolver repeats requests at once after those.
type rateLimit struct {
	host string
	// message is the registry's own explanation. It may be empty.
	message string
	// until is the time when requests are allowed again; zero if the registry does not
	// send one.
	until time.Time
}

// Error returns the registry's explanation.
func (l rateLimit) Error() string {
	text := statusError{host: l.host, code: http.StatusTooManyRequests, message: l.message}.Error()
	if !l.until.IsZero() {
		text += "; no request is sent before " + l.until.UTC().Format(time.RFC3339)
	}
	return text
}

// rateLimits stores until when registries refuse requests, so that the tasks of a
// restarting service do not each send one. The zero value is ready to use.
type rateLimits struct {
	mu     sync.Mutex
	active map[string]rateLimit // by host and credentials, because limits differ by user
}

// get returns the current limit for requests with a key.
func (r *rateLimits) get(key string) (rateLimit, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l, found := r.active[key]
	return l, found && time.Now().Before(l.until)
}

// add records a limit and removes expired ones.
func (r *rateLimits) add(key string, l rateLimit) {
	if l.until.IsZero() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for k, old := range r.active {
		if !time.Now().Before(old.until) {
			delete(r.active, k)
		}
	}
	if r.active == nil {
		r.active = map[string]rateLimit{}
	}
	r.active[key] = l
}

// parseRateLimit returns the limit that a response with status 429 describes.
func parseRateLimit(resp *http.Response) rateLimit {
	l := rateLimit{host: resp.Request.URL.Host}
	wait := time.Duration(0)
	after := resp.Header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(after, 10, 32); err == nil {
		wait = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(after); err == nil {
		wait = time.Until(at)
	}
	if wait > 0 {
		l.until = time.Now().Add(min(wait, maxRetryAfter))
	}
	body, _ := io.ReadAll(io.LimitReader(resp.Body, maxAnswer)) // on an error, the status is explanation enough
	l.message = explanation(body)
	return l
}

// explanation returns the messages of a registry's error response as one printable line without signatures.
// It reads the JSON of the distribution API, or plain text.
func explanation(body []byte) string {
	var answer struct {
		Errors []struct{ Message string }
	}
	text := string(body)
	if json.Unmarshal(body, &answer) == nil {
		text = ""
		for _, e := range answer.Errors {
			text += e.Message + " "
		}
	} else if strings.HasPrefix(strings.TrimSpace(text), "<") {
		return "" // an HTML page
	}
	text = strings.Join(strings.FieldsFunc(withoutQueries(text), func(r rune) bool { return !unicode.IsPrint(r) || r == ' ' || r == unicode.ReplacementChar }), " ")
	if len(text) > maxQuoted {
		text = strings.ToValidUTF8(text[:maxQuoted], "") + "…"
	}
	return text
}
