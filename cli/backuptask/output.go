package backuptask

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/skep-project/skep/internal/backupspec"
	"github.com/skep-project/skep/internal/lazy"
)

const (
	// maxLine limits a line of restic in bytes, and has room for a list of about 70,000 backups. A longer one fails the task.
	maxLine = 64 << 20
	// maxErrors is the number of error lines that a call keeps: the first ones and the last. maxError cuts each, in characters.
	maxErrors = 50
	maxError  = 2 * backupspec.MaxLogin
	// maxOutage is the time for which restic may repeat a request. Then the call fails. restic gives up a request after 15 minutes, but
	// it would continue with the next file, so a restore from a dead store could take days.
	maxOutage = 10 * time.Minute
)

// A call is the input and the output of one process of restic.
type call struct {
	input string
	// onMessage gets the progress, the summary and the listed files. It may be nil.
	onMessage func(message)

	login login
	abort context.CancelCauseFunc
	warn  func(error)
	// failing has the time of the first failure of each request that restic is repeating. lastRetry is the newest error of one.
	failing   map[string]time.Time
	lastRetry string

	snapshots []snapshot
	errors    []string
	// skipped is true if "backup" has left out a file.
	skipped  bool
	exitCode int
}

// A message is a line of restic's JSON output.
type message struct {
	Type          string `json:"message_type"`
	TotalBytes    int64  `json:"total_bytes"`
	BytesDone     int64  `json:"bytes_done"`
	BytesRestored int64  `json:"bytes_restored"`
	BytesSkipped  int64  `json:"bytes_skipped"`

	SnapshotID string `json:"snapshot_id"`
	Size       int64  `json:"total_bytes_processed"`
	Uploaded   int64  `json:"data_added_packed"`

	// These describe a file in the output of "ls".
	Path     string    `json:"path"`
	NodeType string    `json:"type"`
	Modified time.Time `json:"mtime"`
	FileSize int64     `json:"size"`
	// Modifier describes the file at Path in the output of "diff". It contains M if the content differs.
	Modifier string `json:"modifier"`

	// These are in the summary of "check".
	BrokenPacks    []string `json:"broken_packs"`
	HasBrokenIndex bool     `json:"suggest_repair_index"`

	Message, During string
	Error           struct{ Message string }
}

func (c *call) readOutput(line []byte) {
	var m message
	if bytes.HasPrefix(line, []byte("[{")) {
		if err := json.Unmarshal(line, &c.snapshots); err != nil {
			c.abort(errRestic.with(err))
		}
	} else if c.onMessage != nil && json.Unmarshal(line, &m) == nil {
		c.onMessage(m)
	}
}

var (
	retrying  = lazy.Regexp(`^(\w+\(.*?\)) returned error, retrying after \S+ (.*)`)
	recovered = lazy.Regexp(`^(\w+\(.*?\)) operation successful after`)
)

func (c *call) readError(line []byte) {
	var m message
	_ = json.Unmarshal(line, &m) // some lines are plain text
	text := fmt.Sprintf("%.*s", maxError, strings.TrimSpace(cmp.Or(m.Error.Message, m.Message, string(line))))
	if m.During == "archival" { // restic would continue, and store an incomplete backup
		c.skipped = true
		c.abort(c.explain(errUnreadable, text))
	}
	if request := retrying().FindStringSubmatch(text); request != nil {
		c.noteRetry(request[1], request[2], time.Now())
	} else if request := recovered().FindStringSubmatch(text); request != nil {
		delete(c.failing, request[1])
	} else if text != "" {
		c.errors = append(c.errors[:min(len(c.errors), maxErrors-1)], strings.TrimPrefix(text, "Fatal: "))
	}
}

// noteRetry ends the call if a request has failed for too long, or for a cause that will not pass.
func (c *call) noteRetry(request, cause string, now time.Time) {
	if c.failing == nil {
		c.failing = map[string]time.Time{}
	}
	isFirst := c.lastRetry == ""
	c.failing[request], c.lastRetry = cmp.Or(c.failing[request], now), request+": "+cause
	f, _ := diagnose(c.lastRetry)
	mayPass := f == errUnreachable || f == errDamaged || f == errRestic
	switch {
	case !mayPass || now.Sub(c.failing[request]) >= maxOutage:
		c.abort(c.explain(errStore, c.lastRetry))
	case isFirst:
		c.warn(fmt.Errorf("a request to the store has failed, and restic repeats it: %s", c.login.quote(c.lastRetry)))
	}
}

// explain returns the error for lines of restic. unknown is the cause if they have no known symptom.
func (c *call) explain(unknown *failure, lines ...string) error {
	f, line := diagnose(lines...)
	if f == errRestic {
		f = unknown
	}
	return f.with(c.login.quote(line))
}

// A lineWriter passes each complete line to read.
type lineWriter struct {
	read  func(line []byte)
	abort context.CancelCauseFunc
	line  []byte
}

func (w *lineWriter) Write(p []byte) (int, error) {
	for part := range bytes.Lines(p) {
		switch w.line = append(w.line, part...); {
		case len(w.line) > maxLine:
			w.abort(errRestic.with(fmt.Sprintf(`its answer has more than %d MiB: delete old backups with "restic forget"`, maxLine>>20)))
			w.line = nil
		case part[len(part)-1] == '\n':
			w.read(w.line)
			w.line = nil
		}
	}
	return len(p), nil
}
